package gateway

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// A gateway forwards a path with its escapes. An application may decode them, so rules that restrict a path also match
// two other forms of it. The proxy computes those with DecodeScript.
const (
	// Decoded is the path with one spelling for each character. Escaped slashes and percent signs stay escaped.
	Decoded = "decoded"
	// Merged is the decoded path with escaped slashes as slashes, without the parameters before its last segment, and
	// with slashes merged.
	Merged = "merged"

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
  local path = request:headers():get(":path")
  if not path then return end
  local decoded = path:match("^[^?#]*"):gsub(escaped, escape):gsub("%%(%x%x)", unescape)
  local slashes = decoded:gsub("%%2F", "/"):gsub("%%5C", "/")
  local merged = slashes:gsub(";[^/]*(/?)", function(slash) return slash == "/" and slash end):gsub("//+", "/")
  local metadata = request:streamInfo():dynamicMetadata()
  metadata:set("` + PathMetadata + `", "` + Decoded + `", form(decoded))
  metadata:set("` + PathMetadata + `", "` + Merged + `", form(merged))
end
`

var (
	// respelled matches an escape, or a character that needs one.
	respelled = regexp.MustCompile(`%[[:xdigit:]]{2}|[^\w.~!$&'()*+,;:@=/%-]`)
	// separators matches what the form Merged has as one slash.
	separators     = regexp.MustCompile(`(?:(?:;[^/]*)?/)+`)
	escapedSlashes = strings.NewReplacer("%2F", "/", "%5C", "/")
)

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
		return strings.ReplaceAll(fmt.Sprintf(" % X", s), " ", "%")
	})
}

// Merge returns the form Merged of a decoded path.
func Merge(decoded string) string {
	return separators.ReplaceAllString(escapedSlashes.Replace(decoded), "/")
}

// FormFor returns the form with which a decoded value is compared, and the value in that form. One whose escaped slashes
// would merge with others keeps them, or a denial of /%2F* would become one of every path. So does one with a parameter.
func FormFor(decoded string) (form, value string) {
	merged := escapedSlashes.Replace(decoded)
	atEdge := strings.Trim(merged, "/") != escapedSlashes.Replace(strings.Trim(decoded, "/"))
	if strings.Contains(decoded, ";") || (merged != decoded && (atEdge || strings.Contains(merged, "//"))) {
		return Decoded, decoded
	}
	return Merged, merged
}
