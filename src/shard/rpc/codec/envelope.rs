//! What a mailbox would have carried, in bytes: a message with the places it belongs to. It never leaves a node:
//! only `encode_all` uses it, to exercise the codec between cores.
//!
//! ```text
//! version u8 · kind u8 · from u16 · number u32 · serial u64 · tablet u32 · rest        (integers little-endian)
//!
//! 1 Call       number of the call, tablet                 message: Request
//! 2 Fragment   number and serial of the stream, tablet    message: FragmentRequest
//! 3 Cancel     serial
//! 4 Reply      number of the call                 message: Result<Response>
//! 5 Batch      number of the stream               message: Batch
//! 6 End        number of the stream               message: Result<Summary>
//! 7 Credit     serial                             batches u32
//! ```

use super::{
    Message, VERSION, decode, encode,
    reader::{broken, unknown_tag},
};
use crate::{
    base::ids::{ShardId, TabletId},
    catalog::Catalog,
    error::{Effect, Error, Result},
    rpc::mailbox::{Answer, Ask, Parcel, handler_failed},
};
use std::sync::Arc;

const CALL: u8 = 1;
const FRAGMENT: u8 = 2;
const CANCEL: u8 = 3;
const REPLY: u8 = 4;
const BATCH: u8 = 5;
const END: u8 = 6;
const CREDIT: u8 = 7;

/// Stands where no tablet does.
const NONE: TabletId = TabletId(0);

/// Bytes before the rest.
const HEADER_BYTES: usize = 20;

struct Header {
    kind: u8,
    from: ShardId,
    number: u32,
    serial: u64,
    /// 0 where it makes no difference.
    tablet: TabletId,
}

impl Header {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[VERSION, self.kind]);
        out.extend_from_slice(&self.from.0.to_le_bytes());
        out.extend_from_slice(&self.number.to_le_bytes());
        out.extend_from_slice(&self.serial.to_le_bytes());
        out.extend_from_slice(&self.tablet.0.to_le_bytes());
    }

    fn read(bytes: &[u8]) -> Result<(Header, &[u8])> {
        let short = || broken("it has no header");
        let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or_else(short)?;
        let [version, kind, f0, f1, n0, n1, n2, n3, s0, s1, s2, s3, s4, s5, s6, s7, t0, t1, t2, t3] = *header;
        if version != VERSION {
            return Err(unknown_tag("version of a message", version));
        }
        let from = ShardId(u16::from_le_bytes([f0, f1]));
        let number = u32::from_le_bytes([n0, n1, n2, n3]);
        let serial = u64::from_le_bytes([s0, s1, s2, s3, s4, s5, s6, s7]);
        let tablet = TabletId(u32::from_le_bytes([t0, t1, t2, t3]));
        Ok((Header { kind, from, number, serial, tablet }, rest))
    }
}

/// Who waits for an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Call { from: ShardId, number: u32 },
    Stream { from: ShardId, number: u32 },
}

/// Something asked that cannot be read, and was not done.
#[derive(Debug)]
pub struct Refused {
    /// Who is to be told, if at least that can be read.
    pub place: Option<Place>,
    pub error: Error,
}

/// Adds what is asked to a buffer.
pub fn encode_ask(ask: &Ask, catalog: &Arc<Catalog>, out: &mut Vec<u8>) -> Result<()> {
    match ask {
        Ask::Call { from, number, tablet, parcel } => {
            let request = parcel.request.as_ref().ok_or_else(|| Error::internal("a call has no request"))?;
            Header { kind: CALL, from: *from, number: *number, serial: 0, tablet: *tablet }.write(out);
            encode(request, Some(catalog), out)
        }
        Ask::Fragment { from, number, serial, tablet, request } => {
            Header { kind: FRAGMENT, from: *from, number: *number, serial: *serial, tablet: *tablet }.write(out);
            encode(&**request, Some(catalog), out)
        }
        Ask::Cancel { from, serial } => {
            Header { kind: CANCEL, from: *from, number: 0, serial: *serial, tablet: NONE }.write(out);
            Ok(())
        }
        Ask::Deliver(_) => Err(Error::internal("a message between groups goes as it is")),
        Ask::Encoded(bytes) => {
            out.extend_from_slice(bytes);
            Ok(())
        }
    }
}

/// Reads what is asked.
pub fn decode_ask(bytes: &[u8], catalog: &Arc<Catalog>) -> Result<Ask, Refused> {
    let (header, rest) = Header::read(bytes).map_err(|error| Refused { place: None, error })?;
    let Header { kind, from, number, serial, tablet } = header;
    match kind {
        CALL => match decode(rest, Some(catalog)) {
            Ok(request) => Ok(Ask::Call { from, number, tablet, parcel: Parcel::of_request(request) }),
            Err(error) => Err(Refused { place: Some(Place::Call { from, number }), error }),
        },
        FRAGMENT => match decode(rest, Some(catalog)) {
            Ok(request) => Ok(Ask::Fragment { from, number, serial, tablet, request: Box::new(request) }),
            Err(error) => Err(Refused { place: Some(Place::Stream { from, number }), error }),
        },
        CANCEL if rest.is_empty() => Ok(Ask::Cancel { from, serial }),
        kind => Err(Refused { place: None, error: unknown_tag("kind of request", kind) }),
    }
}

/// Adds an answer to a buffer.
pub fn encode_answer(answer: &Answer, out: &mut Vec<u8>) -> Result<()> {
    match answer {
        Answer::Reply { from, number, parcel } => {
            Header { kind: REPLY, from: *from, number: *number, serial: 0, tablet: NONE }.write(out);
            match &parcel.reply {
                Some(reply) => encode(reply, None, out),
                None => encode(&handler_failed(), None, out),
            }
        }
        Answer::Batch { from, number, batch } => {
            Header { kind: BATCH, from: *from, number: *number, serial: 0, tablet: NONE }.write(out);
            encode(batch, None, out)
        }
        Answer::End { from, number, result } => {
            Header { kind: END, from: *from, number: *number, serial: 0, tablet: NONE }.write(out);
            encode(result, None, out)
        }
        Answer::Credit { from, serial, batches } => {
            Header { kind: CREDIT, from: *from, number: 0, serial: *serial, tablet: NONE }.write(out);
            out.extend_from_slice(&(*batches as u32).to_le_bytes());
            Ok(())
        }
        Answer::Encoded(bytes) => {
            out.extend_from_slice(bytes);
            Ok(())
        }
    }
}

/// Reads an answer. A reply or an end that cannot be read becomes an error to whoever waits for it.
pub fn decode_answer(bytes: &[u8]) -> Result<Answer> {
    let (Header { kind, from, number, serial, .. }, rest) = Header::read(bytes)?;
    match kind {
        REPLY => Ok(Answer::Reply { from, number, parcel: Parcel::of_reply(flat(rest)) }),
        BATCH => Ok(Answer::Batch { from, number, batch: decode(rest, None)? }),
        END => Ok(Answer::End { from, number, result: flat(rest) }),
        CREDIT => {
            let batches = rest.try_into().map(u32::from_le_bytes).map_err(|_| broken("it is no credit"))?;
            Ok(Answer::Credit { from, serial, batches: batches as usize })
        }
        kind => Err(unknown_tag("kind of answer", kind).with_effect(Effect::Unknown)),
    }
}

/// The result within, or why there is none.
fn flat<T>(bytes: &[u8]) -> Result<T>
where
    Result<T>: Message,
{
    decode::<Result<T>>(bytes, None).and_then(|result| result)
}
