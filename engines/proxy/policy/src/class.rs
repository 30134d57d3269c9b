//! Classifies HTTP and gRPC responses as success or failure.

use std::fmt;

/// The classification of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Class {
    /// The request was served, even if with a client error.
    Success,
    /// The server failed.
    Failure,
}

impl Class {
    /// Returns the value of the metric label `classification`.
    pub fn as_str(self) -> &'static str {
        match self {
            Class::Success => "success",
            Class::Failure => "failure",
        }
    }
}

/// A status of gRPC: 0 to 16 have names, other numbers are kept as they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct GrpcCode(pub u16);

impl GrpcCode {
    /// Success.
    pub const OK: GrpcCode = GrpcCode(0);
    /// An unknown error.
    pub const UNKNOWN: GrpcCode = GrpcCode(2);
    /// The caller lacks permission.
    pub const PERMISSION_DENIED: GrpcCode = GrpcCode(7);
    /// The method is not implemented.
    pub const UNIMPLEMENTED: GrpcCode = GrpcCode(12);
    /// An internal error.
    pub const INTERNAL: GrpcCode = GrpcCode(13);
    /// The service is temporarily unavailable.
    pub const UNAVAILABLE: GrpcCode = GrpcCode(14);
    /// The caller is not authenticated.
    pub const UNAUTHENTICATED: GrpcCode = GrpcCode(16);

    const NAMES: [&str; 17] = [
        "OK",
        "CANCELLED",
        "UNKNOWN",
        "INVALID_ARGUMENT",
        "DEADLINE_EXCEEDED",
        "NOT_FOUND",
        "ALREADY_EXISTS",
        "PERMISSION_DENIED",
        "RESOURCE_EXHAUSTED",
        "FAILED_PRECONDITION",
        "ABORTED",
        "OUT_OF_RANGE",
        "UNIMPLEMENTED",
        "INTERNAL",
        "UNAVAILABLE",
        "DATA_LOSS",
        "UNAUTHENTICATED",
    ];

    /// Parses `grpc-status`: one to three digits.
    pub fn parse(value: &[u8]) -> Option<GrpcCode> {
        if value.is_empty() || value.len() > 3 {
            return None;
        }
        value
            .iter()
            .try_fold(0u16, |code, byte| {
                byte.is_ascii_digit().then(|| code * 10 + u16::from(byte - b'0'))
            })
            .map(GrpcCode)
    }

    /// Looks up a code by name, ignoring case.
    pub fn of_name(name: &str) -> Option<GrpcCode> {
        let at = Self::NAMES.iter().position(|known| known.eq_ignore_ascii_case(name))?;
        u16::try_from(at).ok().map(GrpcCode)
    }

    /// Its name; `None` beyond 16.
    pub fn name(self) -> Option<&'static str> {
        Self::NAMES.get(usize::from(self.0)).copied()
    }

    /// Returns a label such as `grpc 13 INTERNAL`, or `None` for `OK`.
    pub fn error_label(self) -> Option<String> {
        (self != Self::OK).then(|| format!("grpc {} {}", self.0, self.name().unwrap_or("UNKNOWN")))
    }

    /// Whether it counts as a failure of the server: 2, 4, 7, 13, 14 and 15.
    pub fn class(self) -> Class {
        match self.0 {
            2 | 4 | 7 | 13 | 14 | 15 => Class::Failure,
            _ => Class::Success,
        }
    }

    /// Maps the HTTP status of a response that has no `grpc-status`.
    pub fn of_http(status: u16) -> GrpcCode {
        match status {
            400 => GrpcCode::INTERNAL,
            401 => GrpcCode::UNAUTHENTICATED,
            403 => GrpcCode::PERMISSION_DENIED,
            404 => GrpcCode::UNIMPLEMENTED,
            429 | 502..=504 => GrpcCode::UNAVAILABLE,
            _ => GrpcCode::UNKNOWN,
        }
    }
}

impl fmt::Display for GrpcCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "{}", self.0),
        }
    }
}

/// Whether a content type is gRPC, such as `application/grpc+proto`. gRPC-Web does not count.
pub fn is_grpc(content_type: &[u8]) -> bool {
    let rest = content_type
        .get(..16)
        .filter(|start| start.eq_ignore_ascii_case(b"application/grpc"))
        .and_then(|_| content_type.get(16..));
    matches!(rest, Some([] | [b'+' | b';' | b' ', ..]))
}

/// Classifies an HTTP status: 500 and above are failures.
pub fn of_http(status: u16) -> Class {
    if status >= 500 { Class::Failure } else { Class::Success }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_read() {
        assert_eq!(GrpcCode::parse(b"14"), Some(GrpcCode::UNAVAILABLE));
        assert_eq!(GrpcCode::parse(b"999"), Some(GrpcCode(999)));
        for bad in ["", "-1", "1 ", "0x1", "1000", "x"] {
            assert_eq!(GrpcCode::parse(bad.as_bytes()), None, "{bad}");
        }
        assert_eq!(GrpcCode::of_name("unavailable"), Some(GrpcCode::UNAVAILABLE));
        assert_eq!(GrpcCode(7).to_string(), "PERMISSION_DENIED");
        assert_eq!(GrpcCode(99).to_string(), "99");
    }

    #[test]
    fn six_codes_are_failures() {
        let failures: Vec<u16> = (0..40).filter(|c| GrpcCode(*c).class() == Class::Failure).collect();
        assert_eq!(failures, [2, 4, 7, 13, 14, 15]);
    }

    #[test]
    fn an_http_status_stands_for_a_missing_grpc_status() {
        let missing = [
            (400, 13),
            (401, 16),
            (403, 7),
            (404, 12),
            (429, 14),
            (502, 14),
            (503, 14),
            (504, 14),
            (200, 2),
            (500, 2),
            (418, 2),
        ];
        for (http, code) in missing {
            assert_eq!(GrpcCode::of_http(http), GrpcCode(code), "{http}");
        }
    }

    #[test]
    fn content_types_are_told_apart() {
        for yes in ["application/grpc", "application/grpc+proto", "Application/gRPC;x=1"] {
            assert!(is_grpc(yes.as_bytes()), "{yes}");
        }
        for no in [
            "application/grpc-web",
            "application/grpcx",
            "application/json",
            "",
            "application/grp",
        ] {
            assert!(!is_grpc(no.as_bytes()), "{no}");
        }
        assert_eq!((of_http(499), of_http(500)), (Class::Success, Class::Failure));
    }
}
