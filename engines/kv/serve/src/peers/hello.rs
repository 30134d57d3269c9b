//! The first handshake message of each side.

use qd_kv::multi_raft::{AdmissionRequest, Verdict};
use qd_kv_model::{CodecError, NodeId, Reader, Writer};

use crate::peer_auth::NONCE_BYTES;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Hello {
    /// 0 asks for the cluster's ID.
    pub(super) cluster: u64,
    pub(super) node: NodeId,
    /// The address to send the node's messages to. Empty until its store is admitted.
    pub(super) address: String,
    /// Ends with the [`StoreInfo`], which older nodes treat as part of the nonce.
    pub(super) nonce: Vec<u8>,
}

/// The part of a hello that concerns store identities.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StoreInfo {
    /// The sender's address, whether or not its store is admitted.
    pub(super) address: String,
    /// In a request: the node that was last seen at the dialled address, or 0.
    pub(super) expected_node: NodeId,
    /// In a request: absent while the sender's member is stopped.
    pub(super) request: Option<AdmissionRequest>,
    /// In a response: absent if the request was not judged.
    pub(super) verdict: Option<Verdict>,
    /// In a response: whether another process is connected as the requesting node.
    pub(super) is_duplicate: bool,
    /// In a response: the nodes that share a region with the requesting one.
    pub(super) witnesses: Vec<NodeId>,
    /// In a response: addresses at which other nodes may be found.
    pub(super) contacts: Vec<(NodeId, String)>,
}

fn read_text(r: &mut Reader<'_>) -> Result<String, CodecError> {
    Ok(String::from_utf8_lossy(r.bytes()?).into_owned())
}

impl Hello {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        w.byte(2).num(self.cluster).num(self.node);
        w.bytes(self.address.as_bytes()).bytes(&self.nonce);
        w.finish()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new("handshake", bytes);
        match r.byte()? {
            2 => {}
            n => return Err(r.kind(u64::from(n))),
        }
        let this = Self {
            cluster: r.num()?,
            node: r.num()?,
            address: read_text(&mut r)?,
            nonce: r.bytes()?.to_vec(),
        };
        r.end()?;
        Ok(this)
    }

    /// Returns `None` for a node without store identities.
    pub(super) fn store_info(&self) -> Result<Option<StoreInfo>, CodecError> {
        let bytes = self.nonce.get(NONCE_BYTES..).filter(|rest| !rest.is_empty());
        bytes.map(StoreInfo::decode).transpose()
    }
}

impl StoreInfo {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        w.bytes(self.address.as_bytes()).num(self.expected_node);
        w.byte(self.request.is_some().into());
        if let Some(request) = &self.request {
            request.write(&mut w);
        }
        w.byte(match self.verdict {
            Some(Verdict::Accepted) => 1,
            Some(Verdict::Outdated) => 2,
            _ => 0,
        });
        w.byte(self.is_duplicate.into()).num(self.witnesses.len() as u64);
        for node in &self.witnesses {
            w.num(*node);
        }
        w.num(self.contacts.len() as u64);
        for (node, address) in &self.contacts {
            w.num(*node).bytes(address.as_bytes());
        }
        w.finish()
    }

    /// Ignores trailing bytes, so that later versions can add fields.
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let r = &mut Reader::new("store identity", bytes);
        Ok(Self {
            address: read_text(r)?,
            expected_node: r.num()?,
            request: (r.byte()? != 0).then(|| AdmissionRequest::read(r)).transpose()?,
            verdict: match r.byte()? {
                1 => Some(Verdict::Accepted),
                2 => Some(Verdict::Outdated),
                _ => None,
            },
            is_duplicate: r.byte()? != 0,
            witnesses: (0..r.count()?).map(|_| r.num()).collect::<Result<_, _>>()?,
            contacts: (0..r.count()?)
                .map(|_| Ok((r.num()?, read_text(r)?)))
                .collect::<Result<_, CodecError>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use qd_kv::multi_raft::{Admission, Lineage};

    use super::*;
    use crate::peer_auth::nonce;

    #[test]
    fn store_info_travels_in_the_nonce_of_the_released_format() {
        let info = StoreInfo {
            address: "a:1".to_owned(),
            expected_node: 2,
            request: Some(Admission::empty(Lineage::default()).request().clone()),
            verdict: Some(Verdict::Outdated),
            is_duplicate: true,
            witnesses: vec![1, 2],
            contacts: vec![(1, "b:1".to_owned())],
        };
        for (nonce, expected) in [
            (vec![7; 32], None),
            (nonce().unwrap(), None),
            ([nonce().unwrap(), info.encode()].concat(), Some(info)),
        ] {
            let released = [&[2, 9, 3, 0, nonce.len() as u8], &nonce[..]].concat();
            let hello = Hello::decode(&released).unwrap();
            assert_eq!((hello.store_info().unwrap(), hello.encode()), (expected, released));
        }
    }
}
