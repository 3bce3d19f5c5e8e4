//! The members of the coordinator ensemble, and its tree. Only the addresses that the console was
//! started with and those that the members name are dialled.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use maud::{Html, html};
use ottla_common::cluster_tree::access::is_secret;
use ottla_common::coordination::admin_client::{AdminClient, AdminError};
use ottla_common::coordination::client::{Client, ClientConfig, CoordinationClientError};
use ottla_common::coordination::login::CoordinatorLogin;
use ottla_common::coordination::protocol::admin::Members;
use ottla_common::coordination::protocol::{CoordinationError, MemberStatus, Stat};

use crate::failure::{Failure, FailureKind, Outcome};
use crate::limits::SHOWN_BYTES_MAX;
use crate::records::{Content, start_of};
use crate::ui::frame::Page;
use crate::ui::icons::Icon;
use crate::ui::listing::{Listing, digits, table, words};
use crate::ui::{self, Tone, json};
use crate::visit::Visit;
use crate::{links, text};

const TIMEOUT: Duration = Duration::from_secs(4);
const TABS: [(&str, &str); 2] = [("Members", ""), ("Tree", "tree")];
/// Applications keep credentials in znodes too.
const SECRET_WORDS: [&str; 4] = ["password", "secret", "jaas", "private key"];

/// `None` if the visitor must log in to the coordinators first.
fn login(visit: &Visit) -> Outcome<Option<CoordinatorLogin>> {
    if visit.options.coordinators.is_empty() {
        return Err(Failure::unavailable(
            "the console knows no coordinators. Start it with --coordinators to see the members \
             and the tree of Ottla’s ensemble",
        ));
    }
    let login = visit.options.coordinator_login.clone();
    let Some(session) = &visit.session else { return Ok(Some(login)) };
    let digest = session.coordinator_login.lock().clone();
    Ok(digest.map(|digest| CoordinatorLogin { digest: Some(digest), ..login }))
}

fn login_page(visit: &Visit, failure: Option<&Failure>) -> Page {
    let body = html! {
        form.card.narrow method="post" action="/coordinators/login" {
            p { "The coordinators have their own users. Sign in as one of them." }
            @if let Some(failure) = failure { (ui::note(Tone::Bad, &failure.message)) }
            input type="hidden" name="token" value=(visit.token);
            input type="hidden" name="next" value=(visit.request.target);
            label.field { span { "User" } input name="user" required autocomplete="off"; }
            label.field {
                span { "Password" }
                input type="password" name="password" required autocomplete="off";
            }
            button.button.primary { "Sign in" }
        }
    };
    Page { is_still: true, ..Page::new("Coordinators", body) }
}

async fn ask(
    address: &str,
    ensemble: &Members,
    login: &CoordinatorLogin,
) -> Result<(MemberStatus, Members), AdminError> {
    let mut client = AdminClient::connect_listed(address, ensemble, login, TIMEOUT).await?;
    Ok((client.status().await?, client.members().await?))
}

/// The answers of the members, by address. Fails if none answers.
async fn statuses(
    addresses: &[String],
    login: &CoordinatorLogin,
) -> Outcome<Vec<(String, Result<MemberStatus, String>)>> {
    let (mut found, mut waiting) = (Vec::new(), addresses.to_vec());
    let mut known: Option<Members> = None;
    // First those that were named, then the others that they know.
    for _ in 0..2 {
        let ensemble = known.clone().unwrap_or_default();
        let mut asked = Vec::new();
        for address in &waiting {
            asked.push(ask(address, &ensemble, login));
        }
        let answers = join_all(asked).await;
        for (address, answer) in waiting.iter().zip(answers) {
            let status = answer.map_err(|error| error.to_string()).map(|(status, members)| {
                known.get_or_insert(members);
                status
            });
            found.push((address.clone(), status));
        }
        let Some(known) = &known else {
            let reasons =
                found.iter().filter_map(|(at, it)| Some(format!("{at}: {}", it.as_ref().err()?)));
            let reasons = reasons.collect::<Vec<_>>().join("; ");
            return Err(Failure::unavailable(&format!("no coordinator answers: {reasons}")));
        };
        waiting.clear();
        for (id, member) in known.members.iter().filter(|it| !it.1.client_address.is_empty()) {
            let is_asked = found.iter().any(|(address, status)| {
                *address == member.client_address
                    || status.as_ref().is_ok_and(|it| it.member_id == *id)
            });
            waiting.extend((!is_asked).then(|| member.client_address.clone()));
        }
    }
    Ok(found)
}

pub(super) async fn members(visit: &Visit) -> Outcome<Page> {
    let Some(login) = login(visit)? else { return Ok(login_page(visit, None)) };
    let members = match statuses(&visit.options.coordinators, &login).await {
        Err(failure) if visit.session.is_some() => return Ok(login_page(visit, Some(&failure))),
        members => members?,
    };
    let up: Vec<&MemberStatus> = members.iter().filter_map(|(_, it)| it.as_ref().ok()).collect();
    let newest = up.iter().max_by_key(|status| (status.figures.term, status.zxid));
    let number = |number: u64| ui::number(Some(number as i64));
    let rows = html! {
        @for (address, status) in &members {
            tr data-key=(address) {
                @match status {
                    Ok(status) => {
                        @let figures = &status.figures;
                        td.name { "Member " (status.member_id.0) }
                        td {
                            @if let Some(failure) = &figures.failure {
                                (ui::status(Tone::Bad, failure))
                            }
                            @else if status.leader_id.is_none() {
                                (ui::status(Tone::Bad, "No leader"))
                            }
                            @else {
                                (ui::status(
                                    Tone::Good,
                                    text::sentence(&figures.role).trim_end_matches('.'),
                                ))
                            }
                        }
                        td.data { (ui::name(address)) }
                        td.num { (ui::number(Some(status.zxid.0))) }
                        td.num { (number(figures.connections)) }
                        td.num { (ui::size(Some(figures.log_size as i64))) }
                        td.num { (format!("{:.1} ms", figures.flush_micros_p99 as f64 / 1000.0)) }
                        td.num { (text::duration(figures.uptime_ms as i64)) }
                    }
                    Err(reason) => {
                        td { (ui::unknown()) }
                        td { (ui::status(Tone::Bad, "Down")) }
                        td.data { (ui::name(address)) }
                        td.faint colspan="5" { (ui::name(reason)) }
                    }
                }
            }
        }
    };
    let columns = [
        words("Member"),
        words("Role"),
        words("Address"),
        digits("Zxid"),
        digits("Clients"),
        digits("Log"),
        digits("Flush, p99"),
        digits("Up for"),
    ];
    let body = html! {
        (super::tabs("/coordinators", &TABS, "")?)
        @if let Some(newest) = newest {
            @let leader = newest.leader_id.map_or_else(ui::unknown, |id| html! {
                "Member " (id.0)
            });
            dl.figures {
                (ui::figure("Members", html! { (up.len()) }, &format!("of {} up", members.len())))
                (ui::figure("Leader", leader, &format!("term {}", newest.figures.term)))
                (ui::figure("Znodes", number(newest.node_count), ""))
                (ui::figure("Data", ui::size(Some(newest.figures.data_size as i64)), ""))
                (ui::figure("Sessions", number(newest.session_count), ""))
            }
        }
        (table("Members", &columns, rows))
    };
    Ok(Page::new("Coordinators", body))
}

struct Znode {
    /// `None` if it holds secrets.
    data: Option<Bytes>,
    stat: Stat,
    children: Vec<String>,
}

/// Also below a prefix, where a Kafka cluster may keep its tree.
fn is_secret_path(path: &str) -> bool {
    path.match_indices('/').any(|(at, _)| is_secret(&path[at..]))
}

fn has_secret_word(path: &str, data: &[u8]) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    let text = format!("{name} {}", String::from_utf8_lossy(data)).to_lowercase();
    !data.is_empty() && SECRET_WORDS.iter().any(|word| text.contains(word))
}

async fn read(client: &Client, path: &str) -> Result<Option<Znode>, CoordinationClientError> {
    let Some((data, stat)) = client.get(path).await? else { return Ok(None) };
    let is_hidden = !data.is_empty() && (is_secret_path(path) || has_secret_word(path, &data));
    let children = client.children(path).await?;
    Ok(Some(Znode { data: (!is_hidden).then_some(data), stat, children }))
}

pub(super) async fn tree(visit: &Visit) -> Outcome<Page> {
    let Some(login) = login(visit)? else { return Ok(login_page(visit, None)) };
    let path = format!("/{}", visit.parameter("path").trim_matches('/'));
    let mut config = ClientConfig::new(visit.options.coordinators.clone(), "ottla-console");
    (config.login, config.request_timeout) = (login, TIMEOUT);
    let client = Client::start(config);
    let found = read(&client, &path).await;
    let reasons = client.connect_errors().map(|it| format!(": {it}")).unwrap_or_default();
    client.close().await;
    let znode = match found {
        Ok(Some(znode)) => Ok(znode_markup(visit, &path, &znode)),
        Ok(None) => Err(Failure::not_found(&format!("there is no znode {path}"))),
        Err(error) => Err(match error.refusal() {
            Some(CoordinationError::NoAuth { .. }) => {
                Failure::new(FailureKind::Denied, &error.to_string())
            }
            Some(_) => Failure::invalid(&error.to_string()),
            None => Failure::unavailable(&format!("{error}{reasons}")),
        }),
    };
    if let (Err(failure @ Failure { kind: FailureKind::Unavailable, .. }), Some(_)) =
        (&znode, &visit.session)
    {
        return Ok(login_page(visit, Some(failure)));
    }
    let body = html! {
        (super::tabs("/coordinators", &TABS, "tree")?)
        nav.path aria-label="Path" {
            a href=(links::znode("/")) { "root" }
            @for (at, _) in path.match_indices('/').filter(|_| path != "/") {
                @let name = path[at + 1..].split('/').next().unwrap_or_default();
                a href=(links::znode(&path[..at + 1 + name.len()])) { (ui::name(name)) }
            }
        }
        (ui::part(znode))
    };
    Ok(Page { is_still: true, ..Page::new("Coordinators", body) })
}

fn znode_markup(visit: &Visit, path: &str, znode: &Znode) -> Html {
    let Znode { data, stat, children } = znode;
    let mut listing = Listing::new(visit, "name");
    let selected = listing.select_named(children.len(), &|index| children[index].clone());
    let rows = html! {
        @for name in selected.into_iter().map(|index| &children[index]) {
            @let url = links::znode(&format!("{}/{name}", path.trim_end_matches('/')));
            tr { td.data { a.child href=(url) { (Icon::Folder) (ui::name(name)) } } }
        }
    };
    let content = Content::plain(data.as_ref());
    let get = format!("ottla coordinator get {}", text::shell_word(path));
    let shown = html! {
        @match (data, content.json(), content.text()) {
            (None, ..) => {
                (ui::note(Tone::Neutral, "The data is hidden, because it may hold secrets."))
                (ui::command(&get))
            }
            (_, Some(tree), _) => div.code { (json::tree(&tree, &[])) },
            (_, _, Some("")) => div.code { i.faint { "empty" } },
            (_, _, Some(text)) => div.code {
                (json::marked(start_of(text, SHOWN_BYTES_MAX), &[], true))
            },
            (Some(bytes), ..) => (super::record::hex_dump(bytes)),
        }
        dl.facts {
            (ui::fact("Size", ui::size(Some(stat.data_length.into()))))
            (ui::fact("Version", html! { (stat.version) }))
            (ui::fact("Created", ui::time(stat.ctime_ms, "date")))
            (ui::fact("Changed", ui::time(stat.mtime_ms, "date")))
            @if stat.ephemeral_owner.0 > 0 {
                (ui::fact(
                    "Ephemeral, of session",
                    html! { (format!("{:#x}", stat.ephemeral_owner.0)) },
                ))
            }
        }
    };
    let listed = html! {
        @if children.is_empty() {
            (ui::empty(Icon::File, "No children", "This znode is a leaf.", None))
        } @else {
            (listing.toolbar("Filter children", html! {}))
            (listing.table("Children", &[words("Name").by("name")], rows))
        }
    };
    html! {
        div.columns {
            (ui::section("Children", html! {}, listed))
            (ui::section("Data", html! {}, shown))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_recognized_by_path_and_by_word() {
        for path in
            ["/config/users/alice", "/kafka/config/users/alice", "/delegation_token/tokens/t"]
        {
            assert!(is_secret_path(path), "{path}");
        }
        assert!(!is_secret_path("/config/topics/users"));
        assert!(has_secret_word("/app/db", br#"{"Password":"x"}"#));
        assert!(has_secret_word("/app/password", b"x"));
        assert!(!has_secret_word("/app/mode", b"active"));
    }
}
