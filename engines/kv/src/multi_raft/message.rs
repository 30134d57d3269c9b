//! The encoding of messages between nodes.
//!
//! Only decode input from authenticated nodes: crafted bytes can crash the decoder of Raft's messages
//! (RUSTSEC-2024-0437).

use std::sync::Arc;

use protobuf::{CodedOutputStream, Message as _};
use qd_kv_model::{CodecError, Epoch, Reader, Region, Writer};
use raft::eraftpb::{Message, MessageType};

use crate::multi_raft::view::{ReplicaList, ReplicaStatus};
use crate::multi_raft::work::{Body, Envelope, MergeVote};

/// An error in encoding or decoding a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The envelope is invalid.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The Raft message is invalid.
    #[error("invalid Raft message: {0}")]
    Raft(String),
}

impl Envelope {
    /// Returns the number of entries if this is a leader's append. One without entries reports the commit index.
    pub fn appended_entries(&self) -> Option<usize> {
        match &self.body {
            Body::Raft(m) if m.get_msg_type() == MessageType::MsgAppend => Some(m.entries.len()),
            _ => None,
        }
    }

    /// Returns roughly the encoded size in bytes, without a snapshot's data.
    pub fn size_hint(&self) -> usize {
        let entries = match &self.body {
            Body::Raft(m) => m.entries.iter().map(|e| e.data.len() + 24).sum(),
            _ => 0,
        };
        entries + self.range.0.len() + self.range.1.len() + 96
    }

    /// Encodes the message. Fails if the Raft message is larger than 2 GiB.
    pub fn encode(&self) -> Result<Vec<u8>, MessageError> {
        let mut out = Vec::new();
        self.encode_into(&mut out)?;
        Ok(out)
    }

    /// Appends the encoded message to a buffer. Fails like [`Envelope::encode`], and may then have appended a part.
    pub fn encode_into(&self, out: &mut Vec<u8>) -> Result<(), MessageError> {
        let mut w = Writer::with_capacity(256);
        for n in [self.from, self.to, self.region, self.from_peer, self.to_peer] {
            w.num(n);
        }
        w.num(self.epoch.conf_ver).num(self.epoch.version);
        w.bytes(&self.range.0).bytes(&self.range.1);
        match &self.body {
            Body::Raft(m) => {
                let size = m.compute_size();
                w.byte(0).num(size.into());
                out.extend_from_slice(&w.finish());
                let start = out.len();
                out.resize(start + size as usize, 0);
                let written = m.write_to_with_cached_sizes(&mut CodedOutputStream::bytes(&mut out[start..]));
                return written.map_err(|e| MessageError::Raft(e.to_string()));
            }
            Body::Gone(epoch) => {
                w.byte(1).num(epoch.conf_ver).num(epoch.version);
            }
            Body::Probe => {
                w.byte(2);
            }
            Body::Merge(MergeVote::Ready) => {
                w.byte(3);
            }
            Body::Merge(MergeVote::Aborted) => {
                w.byte(4);
            }
        }
        out.extend_from_slice(&w.finish());
        Ok(())
    }

    /// Decodes a message from an authenticated node.
    pub fn decode(bytes: &[u8]) -> Result<Self, MessageError> {
        let mut r = Reader::new("message", bytes);
        let (from, to, region, from_peer, to_peer) = (r.num()?, r.num()?, r.num()?, r.num()?, r.num()?);
        let epoch = Epoch {
            conf_ver: r.num()?,
            version: r.num()?,
        };
        let range = (r.bytes()?.to_vec(), r.bytes()?.to_vec());
        let body = match r.byte()? {
            0 => {
                let m = Message::parse_from_bytes(r.bytes()?).map_err(|e| MessageError::Raft(e.to_string()))?;
                Body::Raft(Box::new(m))
            }
            1 => Body::Gone(Epoch {
                conf_ver: r.num()?,
                version: r.num()?,
            }),
            2 => Body::Probe,
            3 => Body::Merge(MergeVote::Ready),
            4 => Body::Merge(MergeVote::Aborted),
            n => return Err(r.kind(u64::from(n)).into()),
        };
        r.end()?;
        Ok(Self {
            from,
            to,
            region,
            from_peer,
            to_peer,
            epoch,
            range,
            body,
        })
    }
}

impl ReplicaList {
    /// Encodes the value.
    pub fn encode(&self) -> Vec<u8> {
        let mut w = Writer::default();
        let all: Vec<&ReplicaStatus> = self.iter().collect();
        w.num(all.len() as u64);
        for s in all {
            s.region.write(&mut w);
            w.num(s.peer).num(s.leader).num(s.term).byte(u8::from(s.leads));
        }
        w.finish()
    }

    /// Decodes a value.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut r = Reader::new("list of regions", bytes);
        let mut all = Vec::new();
        for _ in 0..r.count()? {
            all.push(ReplicaStatus {
                region: Arc::new(Region::read(&mut r)?),
                peer: r.num()?,
                leader: r.num()?,
                term: r.num()?,
                leads: r.byte()? != 0,
            });
        }
        r.end()?;
        Ok(Self::new(all))
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    #[test]
    fn comes_back_and_every_cut_is_refused() {
        let mut m = Message::default();
        (m.to, m.from, m.term, m.index) = (3, 4, 5, 6);
        m.mut_entries().push(Entry {
            data: vec![7; 100].into(),
            ..Entry::default()
        });
        let epoch = Epoch {
            conf_ver: 1,
            version: 300,
        };
        for body in [Body::Raft(Box::new(m.clone())), Body::Gone(epoch)] {
            let env = Envelope {
                from: 1,
                to: 2,
                region: 9,
                from_peer: 101,
                to_peer: 102,
                epoch,
                range: (b"a".to_vec(), vec![]),
                body,
            };
            let bytes = env.encode().unwrap();
            let back = Envelope::decode(&bytes).unwrap();
            assert_eq!(format!("{back:?}"), format!("{env:?}"));
            for n in 0..bytes.len() {
                assert!(Envelope::decode(&bytes[..n]).is_err());
            }
        }
    }

    #[test]
    fn standings_come_back_in_order() {
        let one = |id| ReplicaStatus {
            region: Arc::new(Region {
                id,
                ..Region::default()
            }),
            peer: 1,
            leader: 1,
            term: 6,
            leads: true,
        };
        let all = ReplicaList::new(vec![one(9), one(2)]);
        let back = ReplicaList::decode(&all.encode()).unwrap();
        assert_eq!(back, all);
        assert!(back.get(9).is_some() && back.get(2).is_some() && back.get(3).is_none());
    }
}
