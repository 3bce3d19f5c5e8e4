//! Prometheus' text format, for scrapers that do not read OpenMetrics. Its samples are the same. It
//! has no types `info` and `unknown`, and describes a counter under the name of its samples.

/// Whether to answer a request with this `Accept` header in the text format. Programs that send no
/// such header rely on OpenMetrics.
pub(super) fn is_wanted(accept: Option<&str>) -> bool {
    accept.is_some_and(|accept| !accept.to_ascii_lowercase().contains("openmetrics"))
}

/// Converts a page in which each `# HELP` line directly precedes its `# TYPE` line.
pub(super) fn from_open_metrics(page: &str) -> String {
    let (mut text, mut help) = (String::with_capacity(page.len()), "");
    for line in page.split_inclusive('\n') {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ').map_or("", |(_, help)| help.trim_end());
        } else if let Some((name, kind)) =
            line.strip_prefix("# TYPE ").and_then(|typed| typed.trim_end().split_once(' '))
        {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                "unknown" => ("", "untyped"),
                _ => ("", kind),
            };
            text += &format!("# HELP {name}{suffix} {help}\n# TYPE {name}{suffix} {kind}\n");
        } else {
            text += line;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_and_infos_are_described_under_the_names_of_their_samples() {
        let page = "# HELP a_build The version.\n# TYPE a_build info\na_build_info{v=\"1\"} 1\n\
            # HELP a_reads Reads.\n# TYPE a_reads counter\na_reads_total 2\n\
            # HELP a_lag Lag.\n# TYPE a_lag gauge\na_lag{group=\"# TYPE a info\"} 3\n# EOF\n";
        let expected = "# HELP a_build_info The version.\n# TYPE a_build_info gauge\n\
            a_build_info{v=\"1\"} 1\n\
            # HELP a_reads_total Reads.\n# TYPE a_reads_total counter\na_reads_total 2\n\
            # HELP a_lag Lag.\n# TYPE a_lag gauge\na_lag{group=\"# TYPE a info\"} 3\n# EOF\n";
        assert_eq!(from_open_metrics(page), expected);
        let unknown = from_open_metrics("# HELP a A.\n# TYPE a unknown\na 1\n");
        assert_eq!(unknown, "# HELP a A.\n# TYPE a untyped\na 1\n");
    }

    #[test]
    fn open_metrics_is_for_those_that_name_it_or_nothing() {
        assert!(is_wanted(Some("*/*")) && is_wanted(Some("text/plain;version=0.0.4")));
        assert!(!is_wanted(Some("application/openmetrics-text;version=1.0.0,text/plain;q=0.5")));
        assert!(!is_wanted(None));
    }
}
