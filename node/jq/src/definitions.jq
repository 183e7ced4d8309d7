# The functions of jq that the library lacks or defines differently, and some that only Mainstay has. A definition replaces an
# earlier one, so `def _name: name;` keeps the library's function for its replacement.

# For rewrite.rs
def _if_true: if . then . else empty end;
def _last_or_null(f): last(null, f);
def _first_step: [., true];
def _step_value: .[:1][];

# The manual of 0.6.0 began every transform with `strict |`.
def strict: .;

def env: $ENV;
def halt_error: error;
def halt_error($code): error;

def input: error("No more inputs");
def inputs: empty;

# Types
def toarray: if isarray then . else [.] end;
def toboolean:
  (if isstring then trim end) as $word
  | if $word == "true" or $word == true then true
    elif $word == "false" or $word == false then false
    else error("\(tojson) cannot be parsed as a boolean") end;
def have_decnum: true;
def have_literal_numbers: true;
def recurse_down: recurse;
def scalars_or_empty: scalars;

# Numbers
def gamma: lgamma;

# Generators
def _number: if isnumber then . else error("\(tojson) is not a number") end;
def _range($from; $to; $step): range($from; $to; $step);
def range($from; $to; $step): if $step == 0 then empty else _range($from; $to; $step) end;
def range($from; $to): _range($from | _number; $to | _number; 1);
def range($to): range(0; $to);
def _count: if . < 0 then error("the count \(tojson) is negative") end;
def _limit($count; f): limit($count; f);
def limit($count; f): _limit($count | _count; f);
def _skip($count; f): skip($count; f);
def skip($count; f): _skip($count | _count | if isnumber then floor end; f);
def nth($index; f): first(skip($index; f));

# Paths
def setpath(path; value): value as $value | _set_path(path; $value);
def paths(f): path(.. | select(f)) | select(. != []);
def pick(f): . as $all | reduce path(f) as $path (null; setpath($path; $all | getpath($path)));
def leaf_paths: paths(scalars);

# Objects
# Beyond jq 1.8, it reads `k`, `K` and `v`, and writes a key of another type as JSON.
def from_entries:
  def key_as_in_jq: select(has("v") | not) | .key // .Key // .name // .Name | strings;
  def key: key_as_in_jq // ([.key, .k, .name, .Name, .Key, .K | values][0] | tostring);
  def value: if has("value") then .value elif has("Value") then .Value else .v end;
  [.[] | {(key): value}] | _merged;
def with_entries(f): to_entries | map(f) | from_entries;
def map_values(f): .[] |= f;
def walk(f): def visit: if isobject then .[] |= visit elif isarray then map(visit) end | f; visit;

# Arrays
# The library computes no key for a single item, and so misses its error.
def _sort_by(f): sort_by(f);
def sort_by(f): if isarray and length == 1 then map(f) as $_ | . else _sort_by(f) end;
def _reverse: reverse;
def reverse: if isarray or length > 0 then _reverse else [] end;
def flatten($depth):
  def items($left): .[] | if isarray and $left != 0 then items($left - 1) end;
  [items($depth | _count)];
def flatten: flatten(infinite);
def transpose: . as $rows | [range([0, (.[] | length)] | max) as $column | $rows | map(.[$column])];
def combinations:
  def from($at): if $at < length then [.[$at][]][] as $item | [$item] + from($at + 1) else [] end;
  from(0);
def combinations(count): [range(count) as $_ | .] | combinations;

# Strings
def _string_indices($part): indices($part);
def indices($part):
  if isstring and ($part | isstring) then _string_indices($part)
  elif isarray then .[$part | toarray]
  else .[$part] end;
def index($part): indices($part)[0];
def rindex($part): indices($part)[-1:][0];
def _ltrimstr($part): ltrimstr($part);
def ltrimstr($part): if isstring and ($part | isstring) then _ltrimstr($part) end;
def _rtrimstr($part): rtrimstr($part);
def rtrimstr($part): if isstring and ($part | isstring) then _rtrimstr($part) end;
def trimstr($part): ltrimstr($part) | rtrimstr($part);
def ascii: [.] | implode;
def join($separator):
  def item: if isstring then . elif . == null then "" else tojson end;
  [.[] | item] | _join($separator);

# Regular expressions
def _arguments: if isarray then [.[0], .[1]] else [., null] end;
def _captured: reduce (.captures[] | select(.name)) as $group ({}; .[$group.name] = $group.string);
def test(re; flags): flags as $flags | _test(re; $flags);
def test($re): ($re | _arguments) as [$re, $flags] | _test($re; $flags);
def match(re; flags): flags as $flags | _search(re; $flags) | .[0][];
def match($re): ($re | _arguments) as [$re, $flags] | match($re; $flags);
def capture(re; flags): match(re; flags) | _captured;
def capture($re): match($re) | _captured;
def scan($re; $flags): match($re; "g" + $flags) | if .captures == [] then .string else [.captures[].string] end;
def scan($re): scan($re; null);
def split($re; $flags): _search($re; "g" + $flags)[1];
def splits($re; $flags): split($re; $flags)[];
def splits($re): splits($re; null);
# The first results of `replacement` make the first string, the second ones the second, and so on.
def sub($re; replacement; $flags):
  . as $text | _search($re; $flags) as [$matches, $gaps]
  | [range($matches | length) as $at | [$gaps[$at] + ($matches[$at] | _captured | replacement)]]
  | ([0, (.[] | length)] | max) as $count
  | if $count == 0 then $text else range($count) as $at | [.[][$at], $gaps[-1]] | _join("") end;
def sub($re; replacement): sub($re; replacement; null);
def gsub($re; replacement; flags): sub($re; replacement; flags + "g");
def gsub($re; replacement): sub($re; replacement; "g");

# Times
def _mktime: mktime;
# Parts beyond their range carry over, and missing ones are those of a zeroed `struct tm`.
def mktime:
  if isarray and all(.[:8][]; isnumber and (isnan | not)) then . else error("\(tojson) is not a broken-down time") end
  | (. + [1900, 0, 0, 0, 0, 0][length:] | .[:6] | map(trunc)) as [$year, $month, $day, $hour, $minute, $second]
  | ([$year + ($month / 12 | floor), ($month % 12 + 12) % 12, 1, 0, 0, 0] | _mktime)
    + ((($day - 1) * 24 + $hour) * 60 + $minute) * 60 + $second;
def _time: if isnan then error("NaN is not a time") end;
def _broken_down(f): _time | (. - floor) as $fraction | trunc | f | .[5] += $fraction;
def _gmtime: gmtime;
def gmtime: _broken_down(_gmtime);
# The library's formats for a locale, and its name of the zone, are not those of the C library.
def _posix_format:
  gsub("%(?<letter>.)"; {c: "%a %b %e %T %Y", x: "%D", X: "%T", r: "%I:%M:%S %p", Z: "GMT"}[.letter] // "%" + .letter);
def _strftime($format): strftime($format);
def strftime($format): if isnumber | not then mktime elif _time < 0 then trunc end | _strftime($format | _posix_format);
def todateiso8601: if isnumber then _time | trunc else mktime end | _strftime("%Y-%m-%dT%H:%M:%SZ");
def todate: todateiso8601;
def date: todate;
def _fromdate: fromdateiso8601;
# The library's integer would count as a literal, whose zero has no sign.
def fromdateiso8601: _fromdate + 0;
def fromdate: fromdateiso8601;
def torfc3339:
  (if isstring then fromdate * 1000000 | round else _microseconds end) as $all | (($all % 1000000 + 1000000) % 1000000) as $fraction
  | (($all - $fraction) / 1000000 | todate)[:-1] + "." + (1000000 + $fraction | tostring)[1:] + "Z";
def dateadd(unit; $seconds): . + $seconds;
def datesub(unit; $seconds): . - $seconds;

# Formats
def _replace($character; $by): split($character) | join($by);
def _escape(f): f | _replace("\u0000"; "\\0");
def _row($format; quote):
  if isarray then . else error("\(tojson) cannot be a row of \($format): an array can") end
  | map(
      if . == null or isnan then ""
      elif isarray or isobject then error("\(tojson) cannot be in a row of \($format)")
      elif isstring then _escape(quote)
      else tojson end);
def @csv: _row("CSV"; "\"" + _replace("\""; "\"\"") + "\"") | join(",");
def @tsv:
  _row("TSV"; _replace("\\"; "\\\\") | _replace("\t"; "\\t") | _replace("\n"; "\\n") | _replace("\r"; "\\r")) | join("\t");
def @html: tostring | _escape(escape_html);
def @sh:
  toarray
  | map(
      if isstring then "'" + _escape(escape_sh) + "'"
      elif isarray or isobject then error("\(tojson) cannot be escaped for a shell")
      else tojson end)
  | join(" ");
def format($name):
  if $name == "text" then @text elif $name == "json" then @json elif $name == "csv" then @csv
  elif $name == "tsv" then @tsv elif $name == "html" then @html elif $name == "uri" then @uri
  elif $name == "urid" then @urid elif $name == "sh" then @sh elif $name == "base64" then @base64
  elif $name == "base64d" then @base64d
  else error("\($name) is not a valid format") end;

# InfluxDB
def influx_line($measurement; $tags; $fields; $time; $options):
  # So many seconds would be read as milliseconds.
  _influx_line($measurement; $tags; $fields; $time | if isstring then fromdate | if . >= 5e9 then . * 1e9 end end; $options);
def influx_line($measurement; $tags; $fields; $time): influx_line($measurement; $tags; $fields; $time; {});
def influx_line($measurement; $tags; $fields): influx_line($measurement; $tags; $fields; .timestamp_ns);

# Streams
def tostream:
  def events($path):
    if (isarray or isobject) and length > 0 then
      . as $all | keys_unsorted as $keys
      | ($keys[] as $key | $all[$key] | events($path + [$key])), [$path + $keys[-1:]]
    else [$path, .] end;
  events([]);
def truncate_stream(events): . as $depth | null | events | select(.[0] | length > $depth) | .[0] |= .[$depth:];

# Tables
def INDEX(rows; key): reduce rows as $row ({}; .[$row | key | tostring] = $row);
def INDEX(key): INDEX(.[]; key);
def IN(values): . as $value | any(values; . == $value);
def IN(some; values): any(values as $value | some == $value; .);
def JOIN($index; key): [.[] | [., $index[key]]];
def JOIN($index; rows; key): rows | [., $index[key]];
def JOIN($index; rows; key; joined): rows | [., $index[key]] | joined;
