//! Native functions of `cipher.js`: the modes of AES.

use aes::{
    Aes128, Aes192, Aes256, Block,
    cipher::{
        BlockCipherDecBackend, BlockCipherDecClosure, BlockCipherDecrypt, BlockCipherEncBackend, BlockCipherEncClosure,
        BlockCipherEncrypt, BlockModeDecrypt, BlockModeEncrypt, BlockSizeUser, InOut, InnerIvInit, KeyInit,
        ParBlocksSizeUser, StreamCipherCore,
        array::ArraySize,
        consts::{U1, U8, U12, U16, U24, U32, U64},
    },
};
use aes_gcm::{AeadInOut, AesGcm};
use ctr::{CtrCore, flavors::Ctr128BE};
use ring::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use rquickjs::{Object, Result, function::Func};

use crate::runtime::Binary;

/// The initial value of RFC 3394, which is the integrity check of a wrapped key.
const KEY_WRAP_IV: u64 = 0xa6a6_a6a6_a6a6_a6a6;

pub(super) fn register(native: &Object<'_>) -> Result<()> {
    native.set("crypt", Func::from(crypt))?;
    native.set("seal", Func::from(seal))?;
    native.set("wrap", Func::from(wrap))?;
    native.set("unwrap", Func::from(unwrap))
}

type BlockFunction = dyn Fn(&mut Block);

/// One direction of AES with a key of any size. Behind this type, each mode is compiled once, instead of once for each
/// key size and instruction set.
struct Aes(Box<BlockFunction>);

impl Aes {
    fn new(key: &[u8], is_encrypting: bool) -> Option<Self> {
        fn with<C>(key: &[u8], is_encrypting: bool) -> Option<Aes>
        where
            C: KeyInit + BlockCipherEncrypt<BlockSize = U16> + BlockCipherDecrypt + 'static,
        {
            let cipher = C::new_from_slice(key).ok()?;
            Some(Aes(Box::new(move |block| {
                if is_encrypting {
                    cipher.encrypt_block(block);
                } else {
                    cipher.decrypt_block(block);
                }
            })))
        }
        match key.len() {
            16 => with::<Aes128>(key, is_encrypting),
            24 => with::<Aes192>(key, is_encrypting),
            _ => with::<Aes256>(key, is_encrypting),
        }
    }

    fn apply(&self, mut block: InOut<'_, '_, Block>) {
        let mut copy = block.clone_in();
        (self.0)(&mut copy);
        *block.get_out() = copy;
    }

    /// Applies the cipher to the block that consists of `high` and `low`. Stores the low half and returns the high one.
    fn apply_halves(&self, high: u64, low: &mut [u8; 8]) -> u64 {
        let input = (u128::from(high) << 64) | u128::from(u64::from_be_bytes(*low));
        let mut block = Block::from(input.to_be_bytes());
        (self.0)(&mut block);
        let output = u128::from_be_bytes(block.into());
        *low = (output as u64).to_be_bytes();
        (output >> 64) as u64
    }
}

impl BlockSizeUser for Aes {
    type BlockSize = U16;
}

impl ParBlocksSizeUser for Aes {
    type ParBlocksSize = U1;
}

impl BlockCipherEncBackend for Aes {
    fn encrypt_block(&self, block: InOut<'_, '_, Block>) {
        self.apply(block);
    }
}

impl BlockCipherDecBackend for Aes {
    fn decrypt_block(&self, block: InOut<'_, '_, Block>) {
        self.apply(block);
    }
}

impl BlockCipherEncrypt for Aes {
    fn encrypt_with_backend(&self, f: impl BlockCipherEncClosure<BlockSize = U16>) {
        f.call(self);
    }
}

impl BlockCipherDecrypt for Aes {
    fn decrypt_with_backend(&self, f: impl BlockCipherDecClosure<BlockSize = U16>) {
        f.call(self);
    }
}

/// Runs `ctr` with a counter of 128 bits, or `cbc` or `ecb` on whole blocks.
fn crypt(mode: String, is_encrypting: bool, key: Binary, iv: Binary, Binary(mut data): Binary) -> Option<Binary> {
    let aes = Aes::new(&key.0, is_encrypting || mode == "ctr")?;
    let iv = Block::try_from(iv.0.as_slice()).ok();
    match (mode.as_str(), Block::slice_as_chunks_mut(&mut data)) {
        ("ecb", (blocks, [])) => blocks.iter_mut().for_each(&aes.0),
        ("cbc", (blocks, [])) if is_encrypting => cbc::Encryptor::inner_iv_init(aes, &iv?).encrypt_blocks(blocks),
        ("cbc", (blocks, [])) => cbc::Decryptor::inner_iv_init(aes, &iv?).decrypt_blocks(blocks),
        ("ctr", _) => {
            let counter = CtrCore::<Aes, Ctr128BE>::inner_iv_init(aes, &iv?);
            counter.try_apply_keystream_partial(data.as_mut_slice().into()).ok()?;
        }
        _ => return None,
    }
    Some(Binary(data))
}

/// Encrypts with GCM and appends the full tag. Returns `None` for an unsupported size of the IV.
fn seal(Binary(key): Binary, Binary(iv): Binary, Binary(aad): Binary, Binary(mut data): Binary) -> Option<Binary> {
    fn with<N: ArraySize>(aes: Aes, iv: &[u8], aad: &[u8], data: &mut [u8]) -> Option<Block> {
        let gcm = AesGcm::<Aes, N>::from(aes);
        gcm.encrypt_inout_detached(iv.try_into().ok()?, aad, data.into()).ok()
    }
    let algorithm = [&aead::AES_128_GCM, &aead::AES_256_GCM]
        .into_iter()
        .find(|algorithm| algorithm.key_len() == key.len());
    if let (Some(algorithm), Ok(nonce)) = (algorithm, Nonce::try_assume_unique_for_key(&iv)) {
        let key = LessSafeKey::new(UnboundKey::new(algorithm, &key).ok()?);
        key.seal_in_place_append_tag(nonce, Aad::from(aad), &mut data).ok()?;
        return Some(Binary(data));
    }
    let encrypt = match iv.len() {
        8 => with::<U8>,
        12 => with::<U12>,
        16 => with::<U16>,
        24 => with::<U24>,
        32 => with::<U32>,
        64 => with::<U64>,
        _ => return None,
    };
    let tag = encrypt(Aes::new(&key, true)?, &iv, &aad, &mut data)?;
    data.extend_from_slice(&tag);
    Some(Binary(data))
}

/// Wraps a key as in RFC 3394, section 2.2.1.
fn wrap(key: Binary, Binary(mut data): Binary) -> Option<Binary> {
    let aes = Aes::new(&key.0, true)?;
    let (halves @ [_, _, ..], []) = data.as_chunks_mut::<8>() else {
        return None;
    };
    let mut check = KEY_WRAP_IV;
    for step in 0..6 * halves.len() {
        check = aes.apply_halves(check, &mut halves[step % halves.len()]) ^ (step as u64 + 1);
    }
    Some(Binary([&check.to_be_bytes(), data.as_slice()].concat()))
}

/// Unwraps a key as in RFC 3394, section 2.2.2.
fn unwrap(key: Binary, Binary(mut data): Binary) -> Option<Binary> {
    let aes = Aes::new(&key.0, false)?;
    let ([first, halves @ ..], []) = data.as_chunks_mut::<8>() else {
        return None;
    };
    let mut check = u64::from_be_bytes(*first);
    for step in (0..6 * halves.len()).rev() {
        check = aes.apply_halves(check ^ (step as u64 + 1), &mut halves[step % halves.len()]);
    }
    (halves.len() >= 2 && check == KEY_WRAP_IV).then(|| Binary(halves.concat()))
}
