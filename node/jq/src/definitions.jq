# What jq has and the library does not, or not in the same way. A later definition counts more than an earlier one.

def env: $ENV;
def halt_error: error;
def halt_error($code): error;

def input: error("No more inputs");
def inputs: empty;

# Types
def toarray: if isarray then . else [.] end;
def have_decnum: false;
def have_literal_numbers: true;
def recurse_down: recurse;
def scalars_or_empty: scalars;

# Objects
def from_entries:
  def text: if isstring then . else tojson end;
  reduce .[] as $entry ({};
    ($entry | [.key, .k, .name, .Name, .Key, .K | values][0] | text) as $key
    | . + {($key): ($entry | if has("value") then .value elif has("v") then .v else .Value end)});
def with_entries(f): to_entries | map(f) | from_entries;

# Strings
def match($re): if $re | isarray then match($re[0]; $re[1] // "") else match($re; "") end;
def test($re): if $re | isarray then test($re[0]; $re[1] // "") else test($re; "") end;
def capture($re): if $re | isarray then capture($re[0]; $re[1] // "") else capture($re; "") end;
def _ltrimstr($part): ltrimstr($part);
def ltrimstr($part): if isstring and ($part | isstring) then _ltrimstr($part) end;
def _rtrimstr($part): rtrimstr($part);
def rtrimstr($part): if isstring and ($part | isstring) then _rtrimstr($part) end;
def _indices($part): indices($part);
def indices($part): if . != null then _indices($part) end;
def index($part): indices($part)[0];
def rindex($part): indices($part)[-1];
def trimstr($part): ltrimstr($part) | rtrimstr($part);
def ascii: [.] | implode;
def join($separator):
  [.[] | if . == null then "" else tostring end]
  | if . == [] then "" else .[0] + ([.[1:][] | $separator + .] | add // "") end;

# Times
def date: todate;
def dateadd(unit; $seconds): . + $seconds;
def datesub(unit; $seconds): . - $seconds;

# Formats
def row_of(what; cell):
  if isarray then . else error("\(tojson) cannot be a row of \(what): an array can") end
  | map(
      if . == null then ""
      elif isarray or isobject then error("\(tojson) cannot be in a row of \(what)")
      else cell end);
def @csv: row_of("CSV"; if isstring then "\"" + (split("\"") | join("\"\"")) + "\"" else tostring end) | join(",");
def @tsv:
  def escaped($character; $by): split($character) | join($by);
  row_of("TSV"; tostring | escaped("\\"; "\\\\") | escaped("\t"; "\\t") | escaped("\n"; "\\n") | escaped("\r"; "\\r"))
  | join("\t");
def format($name):
  if $name == "text" then @text elif $name == "json" then @json elif $name == "csv" then @csv
  elif $name == "tsv" then @tsv elif $name == "html" then @html elif $name == "uri" then @uri
  elif $name == "sh" then @sh elif $name == "base64" then @base64 elif $name == "base64d" then @base64d
  else error("\($name) is not a valid format") end;

# Paths
def setpath($path; $value):
  if $path == [] then $value
  else
    $path[0] as $key
    | if . == null then if $key | isstring then {} else [] end end
    | if isarray and ($key | isnumber) and $key >= length then
        if $key - length >= 1e6 then
          error("the index \($key) is too large: an array of \(length) items can grow by 1000000 at once")
        end
        | . + [range($key - length + 1) | null] end
    | .[$key] |= setpath($path[1:]; $value)
  end;
def delpaths($paths):
  # A part of an array is all its places, since other places count from the same beginning.
  def places($all):
    if .[-1] | isobject then
      .[:-1] as $holder | .[-1] as $part
      | [range($all | getpath($holder) | length)][$part.start:$part.end][] | $holder + [.]
    end;
  . as $all
  | reduce ([$paths[] | places($all)] | unique | reverse[]) as $path (.;
    getpath($path[:-1]) as $holder
    | if $path == [] then null
      elif $holder == null or ($holder | isarray and ($path[-1] | isnumber and . >= ($holder | length))) then .
      else getpath($path) |= empty end);
def del(f): delpaths([path(f)]);
def pick(f): . as $all | reduce path(f) as $path (null; setpath($path; $all | getpath($path)));
def leaf_paths: paths(scalars);


# Operators, see rewrite.rs
def _assign(f; $value): reduce path(f) as $path (.; setpath($path; $value));
def _update(f; new):
  reduce path(f) as $path ({all: ., gone: []};
    [.all | getpath($path) | first(new)] as $new
    | if $new == [] then .gone += [$path] else .all |= setpath($path; $new[0]) end)
  | .gone as $gone | .all | delpaths($gone);
def _first(f): first(f);
def _is_null: . == null;
def _part_of_null($start; $end): .[{$start, $end}];
def _floor: if isnumber and (isinfinite or isnan | not) then floor end;
def _ceil: if isnumber and (isinfinite or isnan | not) then ceil end;
def _truncate: if isnumber and . < 0 then _ceil else _floor end;
def _quotient:
  if isnumber | not then .
  elif isinfinite or isnan then error("the divisor is zero")
  elif . == floor and -1e17 < . and . < 1e17 then floor end;

# Streams
def tostream:
  def events($path):
    if (isarray or isobject) and length > 0 then
      . as $all | keys_unsorted as $keys
      | ($keys[] as $key | $all[$key] | events($path + [$key])), [$path + $keys[-1:]]
    else [$path, .] end;
  events([]);
def fromstream(events):
  foreach events as $event ({};
    if .is_done then {} end
    | if $event | length == 2 then .all |= setpath($event[0]; $event[1]) end
    # An event without a value ends what is around its path, and a value without a path is alone.
    | .is_done = ($event[0] | length) + ($event | length) == 2;
    if .is_done then .all else empty end);
def truncate_stream(events): . as $depth | null | events | select(.[0] | length > $depth) | .[0] |= .[$depth:];

# Tables
def INDEX(rows; key): reduce rows as $row ({}; . + {($row | key | tostring): $row});
def INDEX(key): INDEX(.[]; key);
def IN(values): . as $value | any(values; . == $value);
def IN(some; values): any(some; IN(values));
def JOIN($index; key): [.[] | [., $index[key]]];
def JOIN($index; rows; key): rows | [., $index[key]];
def JOIN($index; rows; key; joined): rows | [., $index[key]] | joined;
