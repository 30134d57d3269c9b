//! Protobuf encoding, with the message type taken from a descriptor file.

use prost_reflect::{MessageDescriptor, prost::Message};
use qd_pipeline_model::Value;
use vrl::protobuf::{
    descriptor::get_message_descriptor,
    encode::{Options, encode_message},
};

use crate::decode::ProtobufOptions;

#[derive(Debug)]
pub(super) struct Protobuf {
    descriptor: MessageDescriptor,
    options: Options,
}

impl Protobuf {
    pub(super) fn load(options: &ProtobufOptions) -> Result<Protobuf, String> {
        Ok(Protobuf {
            descriptor: get_message_descriptor(&options.desc_file, &options.message_type)?,
            options: Options {
                use_json_names: options.use_json_names,
                ..Options::default()
            },
        })
    }

    pub(super) fn write(&self, event: &Value, out: &mut Vec<u8>) -> Result<(), String> {
        let message = encode_message(&self.descriptor, event.clone(), &self.options)?;
        message.encode(out).map_err(|e| e.to_string())
    }
}
