use super::*;

fn parsed(text: &str) -> Result<String, String> {
    text.parse::<Servers>().map(|servers| servers.to_string()).map_err(|error| error.to_string())
}

#[test]
fn zookeepers_server_lists_are_parsed() {
    let one = "server.1=zoo1:2888:3888:participant;0.0.0.0:2181\n";
    for text in [
        "server.1=zoo1:2888:3888;2181",
        " server.1=zoo1:2888:3888:participant;2181\n",
        "server.1=zoo1:2888:3888;0.0.0.0:2181,",
    ] {
        assert_eq!(parsed(text).as_deref(), Ok(one), "{text}");
    }
    let three = parsed("server.3=[::1]:1:2 server.1=a:2888:3888\nserver.254=10.0.0.1:2888:3888");
    let expected = "server.1=a:2888:3888:participant\nserver.3=[::1]:1:2:participant\n\
                    server.254=10.0.0.1:2888:3888:participant\n";
    assert_eq!(three.as_deref(), Ok(expected));
}

#[test]
fn a_reconfiguration_adds_moves_and_removes_servers() {
    let servers: Servers = "server.1=a:1:2;3 server.2=b:1:2;3 server.3=c:1:2;3".parse().expect("a list");
    let changed = |joining: &str, leaving: &str, members: Option<&str>| {
        let (joining, leaving) = (Some(joining.to_owned()), Some(leaving.to_owned()));
        let reconfig = Reconfig { joining, leaving, members: members.map(ToOwned::to_owned), version: -1 };
        let changed = servers.changed(&reconfig).map_err(|error| error.to_string())?;
        Ok::<_, String>(
            changed.addresses().into_iter().map(|(n, at)| format!("{n}={at}")).collect::<Vec<_>>(),
        )
    };
    let all = ["1=a:1", "2=b:1", "3=c:1"].map(ToOwned::to_owned).to_vec();
    assert_eq!(changed("", "", None).as_ref(), Ok(&all));
    assert_eq!(
        changed("server.4=d:1:2;3", "1, 9", None).expect("a valid change"),
        ["2=b:1", "3=c:1", "4=d:1"]
    );
    assert_eq!(changed("server.3=d:1:2;3", "", None).expect("a valid change"), ["1=a:1", "2=b:1", "3=d:1"]);
    let text = format!("{servers}version=100000000");
    assert_eq!(
        changed("server.4=d:1:2;3", "1", Some(&text)).as_ref(),
        Ok(&all),
        "a new list overrides joining and leaving"
    );
    for (joining, leaving) in [("d:1:2;3", ""), ("server.4=a:1:2;3", ""), ("", "server.1"), ("", "1,2,3")] {
        assert!(changed(joining, leaving, None).is_err(), "{joining} {leaving}");
    }
}

#[test]
fn errors_name_the_problem() {
    for (text, problem) in [
        ("", "has 0"),
        ("a:2888", "not a server"),
        ("server.1=a:2888", "not a server"),
        ("server.1=a:2888:x", "not a server"),
        ("server.1=::1:2888:3888", "not a server"),
        ("server.-1=a:2888:3888", "not a server id"),
        ("server.x=a:2888:3888", "not a server id"),
        ("server.1001=a:1:2 server.1128=b:1:2", "1001 and 1128 cannot be used together"),
        ("server.1=a:2888:3888 server.1=b:2888:3888", "two servers with the id 1"),
        ("server.1=a:2888:3888 server.2=a:2888:3889", "the address a:2888"),
        ("server.1=a:2888:3888:observer", "has 0"),
    ] {
        let error = parsed(text).expect_err(text);
        assert!(error.contains(problem), "{text}: {error}");
    }
    let ten: String = (1..=10).map(|n| format!("server.{n}=h{n}:1:2 ")).collect();
    assert!(parsed(&ten).expect_err("too many").contains("has 10"));
}

#[test]
fn ids_roles_and_client_addresses_are_preserved() {
    let text = "server.1001=c:1:2:OBSERVER;[::1]:3 server.255=b:1:2;10.0.0.2:3 server.0=a:1:2;3";
    let shown = "server.0=a:1:2:participant;0.0.0.0:3\nserver.255=b:1:2:participant;10.0.0.2:3\n\
                 server.1001=c:1:2:observer;[::1]:3\n";
    assert_eq!(parsed(text).as_deref(), Ok(shown));
    for ids in [[0, 1, 255], [1, 257, 513], [254, 255, 256], [100, 200, 300], [1001, 2001, 1 << 40]] {
        let text = ids.map(|id| format!("server.{id}=h{id}:1:2")).join(" ");
        let servers: Servers = text.parse().expect("a list");
        assert_eq!(ids.map(|id| servers.id_of(Servers::slot_of(id))), ids);
    }
    assert!((1..=254).all(|id| Servers::slot_of(id.into()) == id), "identities on disk have these slots");
}
