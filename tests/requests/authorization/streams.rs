//! The internal topics of a streams group are created with the rights of its member.

use ottla_protocol::messages::streams_group_describe::StreamsGroupDescribeRequest;

use super::{Guarded, Instant, PAUSE, TIMEOUT, errors};
use crate::share_and_streams::{joining_streams, status_of};

#[tokio::test(flavor = "multi_thread")]
async fn a_streams_group_creates_only_what_its_member_may_and_hides_its_topics() {
    let mut guarded = Guarded::start(1, &[]).await;
    guarded.create_internal_topics().await;
    let (join, rights) =
        (joining_streams("s"), ["Read Group g", "Read Topic t", "Describe Topic s"]);
    guarded.grant(&rights).await;
    let status = status_of(&guarded.until_accepted(1, &join).await);
    assert!(status.ends_with("missing: s; Unauthorized to CREATE on topics s."), "{status}");
    assert!(guarded.parts().image.load().topic("s").is_none());

    guarded.grant(&[&rights[..], &["Create Topic s"]].concat()).await;
    let deadline = Instant::now() + TIMEOUT;
    while status_of(&guarded.until_accepted(1, &join).await).contains("missing") {
        assert!(Instant::now() < deadline, "the topic was not created");
        tokio::time::sleep(PAUSE).await;
    }

    let describe =
        StreamsGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    assert_eq!(guarded.until_accepted(1, &describe).await.groups[0].members.len(), 1);
    guarded.grant(&rights[..2]).await;
    let hidden = guarded.call(1, &describe).await;
    assert_eq!((errors(&hidden), hidden.groups[0].members.len()), (vec![29], 0));
    guarded.brokers.stop().await;
}
