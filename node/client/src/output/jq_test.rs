//! Programs as scripts have them for jq, with what jq prints.

use super::{Error, jq};

fn run(program: &str, input: &str) -> (String, Result<(), Error>) {
    let mut lines = Vec::new();
    let ended = jq::run(program, input.as_bytes(), &mut lines);
    (lines.join("\n"), ended)
}

fn lines(input: &str, program: &str) -> String {
    let (lines, ended) = run(program, input);
    ended.unwrap_or_else(|error| panic!("{program}: {error}"));
    lines
}

#[test]
fn what_scripts_use_prints_what_jq_prints() {
    const DEVICE: &str =
        r#"{"id":"a","n":7,"ids":[1,2,3],"text":"x,\"y\"\tz","labels":{"site":"north"}}"#;
    for (program, printed) in [
        // Tables.
        (
            "[.text, .n, null, true] | @csv",
            "\"x,\"\"y\"\"\tz\",7,,true",
        ),
        ("[.text, .n, null, true] | @tsv", "x,\"y\"\\tz\t7\t\ttrue"),
        (r#"@csv "ids: \(.ids)""#, "ids: 1,2,3"),
        (r#".ids | format("csv")"#, "1,2,3"),
        (r#".ids + [null] | join("-")"#, "1-2-3-"),
        ("[.ids[] | {id: .}] | INDEX(.id) | keys", r#"["1","2","3"]"#),
        ("[.ids[] | IN(2, 3)]", "[false,true,true]"),
        (
            r#"[{"key": "a", "Value": 1}, {"name": "b", "value": null}] | from_entries"#,
            r#"{"a":1,"b":null}"#,
        ),
        // Assignments below what is not there.
        (".new.b += 1 | .new", r#"{"b":1}"#),
        (".none | .a = (., 2)", "{\"a\":null}\n{\"a\":2}"),
        (r#"[(false, 1, []) | try (.a = 1) catch 0]"#, "[0,0,0]"),
        (
            r#".labels.zone //= "none" | .labels"#,
            r#"{"site":"north","zone":"none"}"#,
        ),
        (
            "reduce .ids[] as $id (null; .[$id | tostring].x = $id)",
            r#"{"1":{"x":1},"2":{"x":2},"3":{"x":3}}"#,
        ),
        (".ids[4] = 5 | .ids", "[1,2,3,null,5]"),
        (".ids[] |= (select(. > 1) | . * 2) | .ids", "[4,6]"),
        ("del(.ids[0, 1], .none.x) | .ids", "[3]"),
        (
            "pick(.labels.site, .ids[1])",
            r#"{"labels":{"site":"north"},"ids":[null,2]}"#,
        ),
        ("[.ids[0:2], .ids[1:], .ids[:.n - 6]]", "[[1,2],[2,3],[1]]"),
        (
            "[.ids | .[length / 2], .[:length / 2], .[length / 2:]]",
            "[2,[1,2],[2,3]]",
        ),
        ("del(.ids[0:1], .ids[2]) | .ids", "[2]"),
        (
            "{a: null} | del(.a[0:1]), path(.a[1:]), (.a[:2] = [1])",
            "{\"a\":null}\n[\"a\",{\"start\":1,\"end\":null}]\n{\"a\":[1]}",
        ),
        (".ids[1:] = [9] | .ids", "[1,9]"),
        (".ids[:1][0] |= . + 1 | .ids", "[2,2,3]"),
        (".n += (1, 2) | .n", "8\n9"),
        (".n |= (1, 2) | .n", "1"),
        // What is not there.
        (
            r#".none | [.[0:10], .[:.n], index("x")]"#,
            "[null,null,null]",
        ),
        (
            r#".text | ltrimstr("x,"), rtrimstr("z")"#,
            "\"y\"\tz\nx,\"y\"\t",
        ),
        // Numbers.
        (r#".ids | add / length, "\(add / 2)""#, "2\n3"),
        (
            "[5.5 % 2, -5.5 % 2, 5 % 2.9, (.n %= 2.5 | .n)]",
            "[1,-1,1,1]",
        ),
        // Streams and what is beside them.
        (". as $all | fromstream(tostream) == $all", "true"),
        (
            "[1 | truncate_stream([[0], 1], [[1, 0], 2], [[1, 0]], [[1]])]",
            "[[[0],2],[[0]]]",
        ),
        (r#".text | test(["Y", "i"])"#, "true"),
        ("1, halt, 2", "1"),
        ("  ", DEVICE),
    ] {
        assert_eq!(lines(DEVICE, program), printed, "{program}");
    }
}

#[test]
fn the_environment_is_there() {
    let path = std::env::var("PATH").unwrap();
    assert_eq!(
        lines("null", "$ENV.PATH, env.PATH, $ENV.none"),
        format!("{path}\n{path}\nnull")
    );
}

#[test]
fn an_error_says_what_was_expected_and_what_there_is() {
    for (program, part) in [
        (".[", "expected closing bracket at the end"),
        ("if . then 1 2", "found \"2\""),
        ("unknown(1)", "unknown"),
        ("1 / 0", "the divisor is zero"),
        (".[1e10] = 1", "the index 10000000000 is too large"),
        ("[1] | .[1e7] |= 1", "the index 10000000 is too large"),
        ("{(1): 2}", "the key 1"),
        (r#"startswith("x")"#, "cannot use null as string"),
        (r#""1 013" | tonumber"#, "cannot be parsed as a number"),
        ("{} | @csv", "{} cannot be a row of CSV"),
        ("[[]] | @tsv", "[] cannot be in a row of TSV"),
        (r#""why" | halt_error"#, "failed: why"),
        ("# Tables\nimport \"data\" as $data; $data", "import"),
    ] {
        let error = run(program, "null").1.unwrap_err().to_string();
        assert!(error.contains(part), "{program}: {error}");
    }
    for (program, printed) in [
        (r#"1, error("no"), 2"#, "1"),
        (r#"{a: 1} | .a = (1, error("no"))"#, r#"{"a":1}"#),
        (r#"{a: 1} | .a += (1, error("no"))"#, r#"{"a":2}"#),
        (r#"{a: null} | .a //= (1, error("no"))"#, r#"{"a":1}"#),
    ] {
        let (lines, ended) = run(program, "null");
        assert!(ended.is_err(), "{program}");
        assert_eq!(lines, printed, "what came before is printed once");
    }
}
