package gateway

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// A proxy forwards a path with its escapes. Applications read those in different ways, so rules that restrict a path
// also match these forms of it. The proxy computes them with DecodeScript, and Forms does the same.
const (
	// Decoded is the path with one spelling for each character. Escaped slashes and percent signs stay escaped.
	Decoded = "decoded"
	// Resolved is the decoded path with %2F as a slash, with slashes merged, and with dot segments resolved.
	Resolved = "resolved"
	// Merged is the decoded path with %2F and %5C as slashes, without the parameters before its last segment, and with
	// slashes merged.
	Merged = "merged"
	// Collapsed is the merged path with dot segments resolved. A path has this form only if that changes it.
	Collapsed = "collapsed"

	// PathMetadata is the namespace of Envoy's metadata that has each form, by its name. Within a form, the key WholePath
	// has the text, and each of the first 64 segments is under its number, from 1.
	PathMetadata = "chancery.path"
	WholePath    = "path"
)

// DecodeScript is the Lua filter that sets PathMetadata. Its results are ASCII, because metadata must be valid UTF-8.
// Templates are matched by segment, because an equivalent regular expression can exceed Envoy's size limit.
const DecodeScript = `
local escaped = "[^%w._~!$&'()*+,;:@=-]"
local function escape(c)
  if c ~= "/" and c ~= "%" then return string.format("%%%02X", c:byte()) end
end
local function unescape(hex)
  local c = string.char(tonumber(hex, 16))
  return c:find(escaped) and "%" .. hex:upper() or c
end
local function resolve(path)
  if not path:find("/.", 1, true) then return path end
  local kept, n, directory = {}, 0, false
  for segment in path:gmatch("/([^/]*)") do
    directory = segment == "." or segment == ".."
    if not directory then
      n = n + 1
      kept[n] = segment
    elseif segment == ".." and n > 0 then
      n = n - 1
    end
  end
  return "/" .. table.concat(kept, "/", 1, n) .. (directory and n > 0 and "/" or "")
end
local function form(path)
  local parts, n = {path = path}, 0
  for segment in path:gmatch("/([^/]*)") do
    n = n + 1
    if n > 64 then break end
    parts[tostring(n)] = segment
  end
  return parts
end
function envoy_on_request(request)
  local path = (request:headers():get(":path") or ""):match("^[^?#]*")
  if path:find("^[%w` + plainSigns + `]*$") and not path:find("/[/.]") then return end
  local decoded = path:gsub(escaped, escape):gsub("%%(%x%x)", unescape)
  local slashes = decoded:gsub("%%2F", "/"):gsub("//+", "/")
  local merged = slashes:gsub("%%5C", "/"):gsub(";[^/]*(/?)", function(s) return s == "/" and s end):gsub("//+", "/")
  local collapsed = resolve(merged)
  local metadata, namespace = request:streamInfo():dynamicMetadata(), "` + PathMetadata + `"
  metadata:set(namespace, "` + Decoded + `", form(decoded))
  metadata:set(namespace, "` + Resolved + `", form(resolve(slashes)))
  metadata:set(namespace, "` + Merged + `", form(merged))
  if collapsed ~= merged then metadata:set(namespace, "` + Collapsed + `", form(collapsed)) end
end
`

// plainSigns are the characters of a plain path, besides letters and digits.
const plainSigns = "/._~!$&'()+,:@=-"

var (
	// respelled matches an escape, or a character that needs one.
	respelled = regexp.MustCompile(`%[[:xdigit:]]{2}|[^\w.~!$&'()*+,;:@=/%-]`)
	// slashes and separators match what the forms Resolved and Merged have as one slash.
	slashes        = regexp.MustCompile(`(?:/|%2F)+`)
	separators     = regexp.MustCompile(`(?:(?:;[^/]*)?/)+`)
	escapedSlashes = strings.NewReplacer("%2F", "/", "%5C", "/")
)

// Plain reports whether all applications read a path, or a part of one, as it is. That is true of most paths.
func Plain(path string) bool {
	for _, c := range []byte(path) {
		letter := c|0x20 >= 'a' && c|0x20 <= 'z'
		if digit := c >= '0' && c <= '9'; !letter && !digit && strings.IndexByte(plainSigns, c) < 0 {
			return false
		}
	}
	return !strings.Contains(path, "//") && !strings.Contains(path, "/.")
}

// Forms returns the forms of a normalized path, by name. A plain path has none, which spares the proxy most of its work.
func Forms(path string) map[string]string {
	if Plain(path) {
		return nil
	}
	decoded := Decode(path)
	merged := Separate(Merged, decoded)
	forms := map[string]string{Decoded: decoded, Resolved: resolve(Separate(Resolved, decoded)), Merged: merged}
	if collapsed := resolve(merged); collapsed != merged {
		forms[Collapsed] = collapsed
	}
	return forms
}

// Decode returns the form Decoded of a normalized path, or of a part of one.
func Decode(path string) string {
	return respelled.ReplaceAllStringFunc(path, func(s string) string {
		if s[0] == '%' {
			c, _ := strconv.ParseUint(s[1:], 16, 8) // the expression has matched two digits
			s = string([]byte{byte(c)})
		}
		if s != "/" && s != "%" && !respelled.MatchString(s) {
			return s
		}
		return strings.ReplaceAll(fmt.Sprintf(" % X", s), " ", "%") // escapes each byte as %XX
	})
}

// Separate returns a decoded path, or a part of one, with the slashes that it has in a form.
func Separate(form, decoded string) string {
	switch form {
	case Decoded:
		return decoded
	case Resolved:
		return slashes.ReplaceAllString(decoded, "/")
	}
	return separators.ReplaceAllString(escapedSlashes.Replace(decoded), "/")
}

// resolve removes the dot segments of a path whose slashes are merged.
func resolve(path string) string {
	var kept []string
	directory := false
	for _, segment := range strings.Split(path, "/")[1:] {
		directory = segment == "." || segment == ".."
		if !directory {
			kept = append(kept, segment)
		} else if segment == ".." && len(kept) > 0 {
			kept = kept[:len(kept)-1]
		}
	}
	if directory {
		kept = append(kept, "")
	}
	return "/" + strings.Join(kept, "/")
}

// Widens reports whether a policy's decoded value would match unrelated paths if it were converted to a form. That is
// so if an escaped slash would merge with a neighbor or stands at either end: /%2F* would become /*, which matches
// every path. It is also so if the value has a parameter, which the forms Merged and Collapsed drop.
func Widens(form, decoded string) bool {
	split := escapedSlashes.Replace(decoded)
	atEdge := strings.Trim(split, "/") != escapedSlashes.Replace(strings.Trim(decoded, "/"))
	merges := atEdge || strings.Contains(split, "//")
	return form != Decoded && (merges || (form != Resolved && strings.Contains(decoded, ";")))
}
