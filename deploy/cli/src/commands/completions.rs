//! `ottla completions`: prints a shell's tab completion script. The scripts of bash, zsh and fish
//! call `ottla completions --names LINE` for the names of topics, groups and profiles.

use std::os::unix::process::CommandExt as _;
use std::process::Stdio;
use std::time::Duration;

use clap::{Arg, Args, Command, FromArgMatches};
use clap_complete::Shell;
use ottla_cli_records::profiles::Profiles;
use ottla_common::oidc::SignOn;

use super::{definition, singular};
use crate::context::{Context, GlobalArguments, block_on};
use crate::output::{Output, printable, refuse};

/// A shell must not hang on a cluster that is away.
const NAMES_TIMEOUT: Duration = Duration::from_secs(2);

const REFRESH_POLL: Duration = Duration::from_millis(20);

/// The start of the generated function in bash and in zsh.
const FUNCTION: &str = "_ottla() {\n";

const BASH_NAMES: &str = r#"    local name names
    if names=$("$1" completions --names "${COMP_LINE:0:COMP_POINT}" 2>/dev/null); then
        COMPREPLY=()
        while IFS= read -r name; do
            [[ -z $name ]] || COMPREPLY+=("$(printf %q "$name")")
        done <<<"$names"
        return 0
    fi
"#;

const ZSH_NAMES: &str = r#"    local names
    if names=$(${words[1]} completions --names "${(j: :)words[1,CURRENT-1]} $PREFIX" 2>/dev/null)
    then
        compadd -- ${(f)names}
        return
    fi
"#;

const FISH_NAMES: &str = r#"
function __ottla_has_names
    set -g __ottla_names (ottla completions --names (commandline -cp | string collect) 2>/dev/null)
end
complete -c ottla -f -n __ottla_has_names -a '$__ottla_names'
complete -c ottla -x -n __ottla_has_names -s g -l group -s t -l topic -l profile -a '$__ottla_names'
"#;

/// Flags of `ottla completions`.
#[derive(Args, Debug)]
pub(crate) struct CompletionsArguments {
    /// The shell.
    #[arg(required_unless_present = "names")]
    shell: Option<Shell>,
    /// Print the names that complete this command line. Fails if no name belongs at its end.
    #[arg(long, value_name = "LINE", conflicts_with = "shell", hide = true)]
    names: Option<String>,
}

pub(crate) fn run(output: Output, arguments: &CompletionsArguments) -> anyhow::Result<()> {
    refuse("--json", output.json, "this command prints a script")?;
    let Some(shell) = arguments.shell else {
        return print_names(output, arguments.names.as_deref().unwrap_or_default());
    };
    // Buffered, because `generate` panics on a write error, such as a closed pipe.
    let mut script = Vec::new();
    // The generator leaves out hidden aliases.
    let mut root = definition().mut_subcommands(|command| match singular(&command) {
        Some(alias) => command.alias(None).visible_alias(alias),
        None => command,
    });
    clap_complete::generate(shell, &mut root, "ottla", &mut script);
    let script = String::from_utf8(script)?;
    output.line(match shell {
        Shell::Bash => script.replacen(FUNCTION, &format!("{FUNCTION}{BASH_NAMES}"), 1),
        Shell::Zsh => script.replacen(FUNCTION, &format!("{FUNCTION}{ZSH_NAMES}"), 1),
        Shell::Fish => script + FISH_NAMES,
        _ => script,
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Topic,
    Group,
    Profile,
}

/// The end of a command line, where a name belongs.
#[derive(Debug, PartialEq, Eq)]
struct Gap {
    kind: Kind,
    typed: String,
    /// The global flags on the line, which say which cluster to ask.
    flags: Vec<String>,
}

fn print_names(output: Output, line: &str) -> anyhow::Result<()> {
    let Some(Gap { kind, typed, flags }) = gap(line) else { anyhow::bail!("no name belongs here") };
    let print = |names: Vec<String>| {
        let fits = |name: &String| name.starts_with(&typed) && printable(name) == *name;
        names.into_iter().filter(fits).try_for_each(|name| output.line(name))
    };
    if kind == Kind::Profile {
        return print(Profiles::of_user()?.names());
    }
    let command = GlobalArguments::augment_args(Command::new("ottla").no_binary_name(true));
    let global = GlobalArguments::from_arg_matches(&command.try_get_matches_from(&flags)?)?;
    let context = Context::new(&global)?;
    let names = async {
        if let Some(sign_on) = context.properties.sign_on()? {
            refresh_elsewhere(&sign_on, &flags).await?;
        }
        let admin = context.admin().await?;
        if kind == Kind::Group {
            return print(admin.list_groups().await?.into_iter().map(|group| group.id).collect());
        }
        let topics = admin.list_topics().await?.into_iter();
        let topics = topics.filter(|topic| !topic.is_internal || !typed.is_empty());
        print(topics.map(|topic| topic.name.to_string()).collect())
    };
    block_on(async { tokio::time::timeout(NAMES_TIMEOUT, names).await? })
}

/// Leaves a refresh that is due to another process, which outlives our timeout. If we ended in the
/// middle of it, the next refresh token would be lost, and with it the login.
async fn refresh_elsewhere(sign_on: &SignOn, flags: &[String]) -> anyhow::Result<()> {
    if !sign_on.needs_refresh() {
        return Ok(());
    }
    let mut command = std::process::Command::new(std::env::current_exe()?);
    command.args(["topics", "list"]).args(flags).process_group(0);
    let mut helper =
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    while sign_on.needs_refresh() && helper.try_wait()?.is_none() {
        tokio::time::sleep(REFRESH_POLL).await;
    }
    anyhow::ensure!(!sign_on.needs_refresh(), "the session cannot be refreshed");
    Ok(())
}

fn gap(line: &str) -> Option<Gap> {
    let mut words: Vec<&str> =
        line.split_whitespace().skip(1).map(|word| word.trim_matches(['"', '\''])).collect();
    let typed = if line.ends_with(char::is_whitespace) { "" } else { words.pop()? };
    let mut root = definition();
    root.build();
    let (mut command, mut values, mut flags) = (&root, Vec::new(), Vec::new());
    let mut awaited: Option<&Arg> = None;
    for word in words {
        if let Some(flag) = awaited.take() {
            flags.extend(flag.is_global_set().then(|| with_home(word)));
        } else if word.starts_with('-') {
            let flag = flag_of(command, word)?;
            let is_bare = !word.contains('=') && (word.starts_with("--") || word.len() == 2);
            awaited = (is_bare && flag.get_action().takes_values()).then_some(flag);
            flags.extend(flag.is_global_set().then(|| word.to_owned()));
        } else if let Some(below) = command.find_subcommand(word) {
            command = below;
        } else {
            values.push(word);
        }
    }
    let repeats = |last: &&Arg| last.get_num_args().is_some_and(|count| count.max_values() > 1);
    let positional = || {
        let next = command.get_positionals().nth(values.len());
        next.or_else(|| command.get_positionals().last().filter(repeats))
    };
    let argument = awaited.or_else(positional).filter(|_| !typed.starts_with('-'))?;
    let kind = kind_of(command, argument, values.first().copied())?;
    Some(Gap { kind, typed: typed.to_owned(), flags })
}

/// The shell has not expanded the line.
fn with_home(word: &str) -> String {
    match (word.strip_prefix("~/"), std::env::var("HOME")) {
        (Some(path), Ok(home)) => format!("{home}/{path}"),
        _ => word.to_owned(),
    }
}

fn flag_of<'a>(command: &'a Command, word: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|flag| match word.strip_prefix("--") {
        Some(long) => flag.get_long() == long.split('=').next(),
        None => flag.get_short().is_some() && flag.get_short() == word.chars().nth(1),
    })
}

/// `first` is the command's first value, which in `configs set topic NAME` is the kind.
fn kind_of(command: &Command, argument: &Arg, first: Option<&str>) -> Option<Kind> {
    let shown = argument.get_value_names().and_then(|names| names.first());
    let shown = shown.map_or("", |name| name.as_str());
    let word = match argument.get_id().as_str() {
        _ if shown == "PROFILE" => "profile",
        "name" => first?,
        "generate" => "topic",
        "partitions" if command.get_name() == "elect" => "topic",
        // These take names that the cluster does not have.
        _ if ["create", "restore"].contains(&command.get_name()) && argument.is_positional() => "",
        "groups" if !argument.is_positional() => "",
        id => id,
    };
    match word {
        "topic" | "topics" => Some(Kind::Topic),
        "group" | "groups" => Some(Kind::Group),
        "profile" => Some(Kind::Profile),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_help_of_a_value_breaks_the_script_of_fish() {
        let mut waiting = vec![definition()];
        while let Some(command) = waiting.pop() {
            let flags = command.get_arguments().filter(|argument| !argument.is_positional());
            for value in flags.flat_map(Arg::get_possible_values) {
                let help = value.get_help().map(ToString::to_string).unwrap_or_default();
                assert!(!help.contains('"'), "{help}");
            }
            waiting.extend(command.get_subcommands().cloned());
        }
    }

    #[test]
    fn the_end_of_a_line_shows_which_names_belong_there() {
        for (line, kind) in [
            ("ottla consume ", Some(Kind::Topic)),
            ("ottla consume a -f b", Some(Kind::Topic)),
            ("ottla consume a -g ", Some(Kind::Group)),
            ("ottla groups reset ", Some(Kind::Group)),
            ("ottla groups reset g --topic o", Some(Kind::Topic)),
            ("ottla configs set group ", Some(Kind::Group)),
            ("ottla --profile ", Some(Kind::Profile)),
            ("ottla profiles use ", Some(Kind::Profile)),
            ("ottla produce t ", None),
            ("ottla consume t -", None),
            ("ottla consume t -n ", None),
            ("ottla topics create ", None),
            ("ottla configs set broker ", None),
            ("ottla top", None),
        ] {
            assert_eq!(gap(line).map(|gap| gap.kind), kind, "{line}");
        }
        let gap = gap("ottla -b one:1 lag --profile=p bil").unwrap();
        assert_eq!(gap.flags, ["-b", "one:1", "--profile=p"]);
        assert_eq!(gap.typed, "bil");
    }
}
