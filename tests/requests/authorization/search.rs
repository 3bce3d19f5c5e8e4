//! A search needs the permission of a fetch.

use ottla_protocol::ErrorCode;
use ottla_search::Filter;
use ottla_search::fetch_fields::{Query, searched, set_query};

use super::Guarded;
use crate::helpers::{fetch, put, values};

#[tokio::test]
async fn without_the_right_to_read_a_search_reveals_nothing() {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.grant(&["Write Topic t"]).await;
    put(&mut guarded.client, "t", &["apple", "pear"]).await;
    let mut request = fetch(&[("t", 0, 0)]);
    let filter = Filter::parse("PEAR", &mut |_| Ok(0)).unwrap();
    set_query(&mut request, &Query { filter, ..Query::default() });
    request.topics[0].topic_id = guarded.id_of("t");
    for version in [12, 18] {
        guarded.grant(&["Describe Topic t"]).await;
        let refused = &guarded.call(version, &request).await.responses[0].partitions[0];
        assert_eq!(refused.error_code, ErrorCode::TopicAuthorizationFailed.code());
        assert!(refused.records.as_ref().is_none_or(|records| records.is_empty()));
        assert_eq!((refused.high_watermark, searched(refused)), (-1, None));
        guarded.grant(&["Read Topic t"]).await;
        let answered = &guarded.call(version, &request).await.responses[0].partitions[0];
        assert_eq!(values(answered), ["pear"]);
        assert_eq!(searched(answered).unwrap().next_offset, 2);
    }
}
