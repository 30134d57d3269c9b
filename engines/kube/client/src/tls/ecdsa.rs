//! ECDSA verification (FIPS 186-5, section 6.4.2) for the cases that ring lacks: the curve P-521, and SHA-512.
//!
//! All inputs are public, so the arithmetic need not take constant time. For that reason it must never be used to sign.

use x509_parser::num_bigint::{BigInt, Sign};

use super::signature::members;

/// A NIST curve `y² = x³ - 3x + b`. Each has a prime order, so any point on it is a valid key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Curve {
    P256,
    P384,
    P521,
}

/// Projective coordinates `[x, y, z]`, which may be negative. `z` is 0 at infinity.
type Point = [BigInt; 3];

fn unsigned(bytes: &[u8]) -> BigInt {
    BigInt::from_bytes_be(Sign::Plus, bytes)
}

/// Adds points with the complete formulas of Renes, Costello and Batina, which also cover doubling and infinity.
fn add([x1, y1, z1]: &Point, [x2, y2, z2]: &Point, prime: &BigInt, b: &BigInt) -> Point {
    let (xx, yy, zz) = (x1 * x2 % prime, y1 * y2 % prime, z1 * z2 % prime);
    let cross = |a1: &BigInt, b1: &BigInt, a2: &BigInt, b2: &BigInt| (a1 * b2 + a2 * b1) % prime;
    let (xy, yz, xz) = (cross(x1, y1, x2, y2), cross(y1, z1, y2, z2), cross(x1, z1, x2, z2));
    let offset = (b * &zz - &xz) * 3u32 % prime;
    let (sum, difference) = (&yy + &offset, &yy - &offset);
    let mixed = (b * &xz - &xx - &zz * 3u32) * 3u32 % prime;
    let slope = (&xx - &zz) * 3u32;
    [
        (&xy * &difference - &yz * &mixed) % prime,
        (&slope * &mixed + &sum * &difference) % prime,
        (&yz * &sum + &xy * &slope) % prime,
    ]
}

impl Curve {
    /// Returns the field's prime, `b`, the order, and the generator's `x` and `y`.
    fn parameters(self) -> [BigInt; 5] {
        let hex = match self {
            Curve::P256 => [
                "ffffffff00000001000000000000000000000000ffffffffffffffffffffffff",
                "5ac635d8aa3a93e7b3ebbd55769886bc651d06b0cc53b0f63bce3c3e27d2604b",
                "ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551",
                "6b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296",
                "4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5",
            ],
            Curve::P384 => [
                "fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffeffffffff0000000000000000ffffffff",
                "b3312fa7e23ee7e4988e056be3f82d19181d9c6efe8141120314088f5013875ac656398d8a2ed19d2a85c8edd3ec2aef",
                "ffffffffffffffffffffffffffffffffffffffffffffffffc7634d81f4372ddf581a0db248b0a77aecec196accc52973",
                "aa87ca22be8b05378eb1c71ef320ad746e1d3b628ba79b9859f741e082542a385502f25dbf55296c3a545e3872760ab7",
                "3617de4a96262c6f5d9e98bf9292dc29f8f41dbd289a147ce9da3113b5f0b8c00a60b1ce1d7e819d7a431d7c90ea0e5f",
            ],
            Curve::P521 => [
                "1fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff\
                 fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff",
                "51953eb9618e1c9a1f929a21a0b68540eea2da725b99b315f3b8b489918ef109e1\
                 56193951ec7e937b1652c0bd3bb1bf073573df883d2c34f1ef451fd46b503f00",
                "1fffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff\
                 a51868783bf2f966b7fcc0148f709a5d03bb5c9b8899c47aebb6fb71e91386409",
                "c6858e06b70404e9cd9e3ecb662395b4429c648139053fb521f828af606b4d3dba\
                 a14b5e77efe75928fe1dc127a2ffa8de3348b3c1856a429bf97e7e31c2e5bd66",
                "11839296a789a3bc0045c8a5fb42c7d1bd998f54449579b446817afbd17273e662\
                 c97ee72995ef42640c550b9013fad0761353c7086a272c24088be94769fd16650",
            ],
        };
        hex.map(|digits| BigInt::parse_bytes(digits.as_bytes(), 16).unwrap_or_default())
    }

    /// Checks a DER signature of a digest of up to 64 bytes. `key` is an uncompressed point.
    pub(super) fn is_valid_signature(self, key: &[u8], digest: &[u8], signature: &[u8]) -> bool {
        let [prime, b, order, generator_x, generator_y] = self.parameters();
        let (zero, one, size) = (BigInt::ZERO, BigInt::from(1u32), prime.bits().div_ceil(8) as usize);
        let ([4, coordinates @ ..], &[r, s]) = (key, &members(signature)[..]) else {
            return false;
        };
        if coordinates.len() != 2 * size {
            return false;
        }
        let (x, y) = (unsigned(&coordinates[..size]), unsigned(&coordinates[size..]));
        let (r, s) = (BigInt::from_signed_bytes_be(r), BigInt::from_signed_bytes_be(s));
        let is_on_curve = x < prime && y < prime && (&x * &x * &x - &x * 3u32 + &b - &y * &y) % &prime == zero;
        if !is_on_curve || r < one || r >= order || s < one || s >= order {
            return false;
        }
        let inverse = |value: &BigInt, modulus: &BigInt| value.modpow(&(modulus - 2u32), modulus);
        let s_inverse = inverse(&s, &order);
        let hash = unsigned(&digest[..digest.len().min(size)]);
        let terms = [
            (&hash * &s_inverse % &order, [generator_x, generator_y, one.clone()]),
            (&r * &s_inverse % &order, [x, y, one.clone()]),
        ];
        let mut sum = [BigInt::ZERO, one, BigInt::ZERO];
        for bit in (0..order.bits()).rev() {
            sum = add(&sum, &sum, &prime, &b);
            for (_, point) in terms.iter().filter(|(factor, _)| factor.bit(bit)) {
                sum = add(&sum, point, &prime, &b);
            }
        }
        let [x, _, z] = sum.map(|coordinate| (coordinate + &prime) % &prime);
        z != zero && x * inverse(&z, &prime) % &prime % &order == r
    }
}

#[cfg(test)]
mod tests {
    use ring::{
        digest::{SHA256, SHA384, digest},
        rand::SystemRandom,
        signature::{ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair, KeyPair},
    };

    use super::*;

    #[test]
    fn signatures_of_ring_are_valid_until_any_input_changes() {
        let random = SystemRandom::new();
        for (curve, algorithm, hash) in [
            (Curve::P256, &ECDSA_P256_SHA256_ASN1_SIGNING, &SHA256),
            (Curve::P384, &ECDSA_P384_SHA384_ASN1_SIGNING, &SHA384),
        ] {
            let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
            let pair = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).unwrap();
            let inputs = [
                pair.public_key().as_ref().to_vec(),
                digest(hash, b"message").as_ref().to_vec(),
                pair.sign(&random, b"message").unwrap().as_ref().to_vec(),
            ];
            let is_valid = |[key, digest, signature]: &[Vec<u8>; 3]| curve.is_valid_signature(key, digest, signature);
            assert!(is_valid(&inputs));
            for index in 0..inputs.len() {
                let mut changed = inputs.clone();
                changed[index][10] ^= 1;
                assert!(!is_valid(&changed), "input {index}");
            }
            for degenerate in [&[0x30, 6, 2, 1, 0, 2, 1, 0][..], &[0x30, 6, 2, 1, 1, 2, 1, 0], &[]] {
                assert!(!curve.is_valid_signature(&inputs[0], &inputs[1], degenerate));
            }
        }
    }
}
