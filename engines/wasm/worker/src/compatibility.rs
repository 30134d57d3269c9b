//! `compatibility_date` and `compatibility_flags`.

use crate::wrangler::{Config, Warnings, has_word};

/// Flags that select a behaviour.
const APPLIED: &str = "nodejs_compat nodejs_compat_v2 no_nodejs_compat_v2 nodejs_als no_nodejs_compat \
    enable_nodejs_global_timers no_nodejs_global_timers \
    nodejs_compat_populate_process_env nodejs_compat_do_not_populate_process_env \
    assets_navigation_prefers_asset_serving assets_navigation_has_no_effect \
    delete_all_deletes_alarm delete_all_preserves_alarm enhanced_error_serialization legacy_error_serialization \
    web_socket_auto_reply_to_close web_socket_manual_reply_to_close \
    websocket_standard_binary_type no_websocket_standard_binary_type \
    websocket_close_reason_byte_limit no_websocket_close_reason_byte_limit";
/// Flags that ask for the only behaviour that the runtime has.
const ALWAYS_ON: &str = "global_fetch_strictly_public streams_enable_constructors url_standard global_navigator \
    transformstream_enable_standard_constructor formdata_parser_supports_files fetch_refuses_unknown_protocols \
    http_headers_getsetcookie enable_request_signal brotli_content_encoding allow_eval_during_startup \
    enable_nodejs_http_modules enable_nodejs_http_server_modules enable_nodejs_os_module enable_nodejs_process_v2 \
    enable_ctx_exports";
/// Flags that would keep something from the Worker's code, and that are not implemented.
const REFUSED: &str = "disallow_importable_env";
/// The date from which a navigation gets `not_found_handling` instead of the Worker.
const NAVIGATION_DATE: &str = "2025-04-01";

impl Config {
    fn has_flag(&self, name: &str) -> bool {
        self.compatibility_flags.iter().any(|flag| flag.value == name)
    }

    pub(crate) fn prefers_assets_for_navigation(&self) -> bool {
        // Without a date, `wrangler dev` uses today's.
        let date = self.compatibility_date.as_ref();
        let is_default = date.is_none_or(|date| date.as_str() >= NAVIGATION_DATE);
        self.has_flag("assets_navigation_prefers_asset_serving")
            || (is_default && !self.has_flag("assets_navigation_has_no_effect"))
    }

    /// Refuses an invalid date, and reports each flag whose behaviour is not implemented.
    pub(crate) fn check_compatibility(&self, warnings: &mut Warnings, refusals: &mut Warnings) {
        if let Some(date) = &self.compatibility_date
            && date.replace(|c: char| c.is_ascii_digit(), "0") != "0000-00-00"
        {
            let message = format!("invalid `compatibility_date` `{date}`: expected YYYY-MM-DD");
            refusals.push((date.span, message));
        }
        for flag in &self.compatibility_flags {
            if has_word(REFUSED, flag) {
                refusals.push((flag.span, format!("the compatibility flag `{flag}` is unsupported")));
            } else if !has_word(APPLIED, flag) && !has_word(ALWAYS_ON, flag) {
                warnings.push((flag.span, format!("the compatibility flag `{flag}` has no effect")));
            }
        }
    }
}
