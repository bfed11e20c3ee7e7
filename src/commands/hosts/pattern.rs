//! The patterns for hosts in an Ansible inventory, such as `w[1:3]:2222`.

/// The hosts of a pattern.
pub(super) struct MatchedHosts {
    pub(super) names: Vec<String>,
    pub(super) port: Option<String>,
}

/// Parses a pattern.
pub(super) fn parse(pattern: &str) -> Result<MatchedHosts, String> {
    split_user(pattern)?;
    let (pattern, port) = split_port(pattern);
    Ok(MatchedHosts { names: expand(pattern)?, port: port.map(String::from) })
}

/// Splits `ops@w1`. Fails if a password follows the user.
pub(super) fn split_user(host: &str) -> Result<(Option<&str>, &str), String> {
    match host.rsplit_once('@') {
        Some((user, _)) if user.contains(':') => {
            Err("an address has a `:` before its `@`; write `USER@HOST`, without a password".into())
        }
        Some((user, address)) => Ok((Some(user), address)),
        None => Ok((None, host)),
    }
}

/// Splits `w1:2222` and `[fd00::1]:2222`. An IPv6 address without brackets has no port.
fn split_port(pattern: &str) -> (&str, Option<&str>) {
    let split = pattern.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let Some((host, port)) = split else { return (pattern, None) };
    let address = host.trim_matches(['[', ']']);
    let has_other_colon = host.split(['[', ']']).step_by(2).any(|outside| outside.contains(':'));
    if has_other_colon {
        (pattern, None)
    } else if address.parse::<std::net::Ipv6Addr>().is_ok() {
        (address, Some(port))
    } else {
        (host, Some(port))
    }
}

/// Returns the hosts of a pattern with ranges: `w[01:10:3]`, `db-[a:f]`.
fn expand(pattern: &str) -> Result<Vec<String>, String> {
    const MAX_HOSTS: usize = 10_000;
    let Some((head, rest)) = pattern.split_once('[') else { return Ok(vec![pattern.to_string()]) };
    let wrong = || {
        format!(
            "`{pattern}` is not a valid range; expected a range such as `[1:3]`, `[01:10:2]` or `[a:f]` \
             with at most {MAX_HOSTS} hosts"
        )
    };
    let (range, tail) = rest.split_once(']').ok_or_else(wrong)?;
    let items = items(range, MAX_HOSTS + 1).ok_or_else(wrong)?;
    let tails = expand(tail)?;
    if !(1..=MAX_HOSTS).contains(&(items.len() * tails.len())) {
        return Err(wrong());
    }
    Ok(items.iter().flat_map(|item| tails.iter().map(move |tail| format!("{head}{item}{tail}"))).collect())
}

/// Returns the first items of a range without its brackets.
fn items(range: &str, most: usize) -> Option<Vec<String>> {
    let (first, rest) = range.split_once(':')?;
    let (last, step) = rest.split_once(':').unwrap_or((rest, "1"));
    let step = step.parse::<std::num::NonZeroUsize>().ok()?.get();
    let letter = |text: &str| text.parse::<char>().ok().filter(char::is_ascii_alphabetic);
    if let (Some(first), Some(last)) = (letter(first), letter(last)) {
        return Some((first..=last).step_by(step).map(String::from).collect());
    }
    let width = if first.starts_with('0') { first.len() } else { 0 };
    let numbers = (if first.is_empty() { 0 } else { first.parse::<u32>().ok()? })..=last.parse().ok()?;
    Some(numbers.step_by(step).take(most).map(|number| format!("{number:0width$}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_zeros_letters_and_steps() {
        assert_eq!(expand("db[01:10:4]").unwrap(), ["db01", "db05", "db09"]);
        assert_eq!(expand("r[:1]-[a:b].lan").unwrap(), ["r0-a.lan", "r0-b.lan", "r1-a.lan", "r1-b.lan"]);
        for wrong in ["w[3:1]", "w[1-3]", "w[1:3", "w[1:3:0]", "w[1:a]", "w[1:4000000000]", "[1:999].[1:999]"]
        {
            assert!(expand(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_the_last_colon_of_a_name_begins_a_port() {
        assert_eq!(split_port("w[1:3]:2222"), ("w[1:3]", Some("2222")));
        assert_eq!(split_port("[fd00::1]:22"), ("fd00::1", Some("22")));
        assert_eq!(split_port("fd00::1"), ("fd00::1", None));
        assert_eq!(split_port("w[1:3]"), ("w[1:3]", None));
    }
}
