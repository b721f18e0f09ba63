package policy

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
)

// PathNormalization is how a proxy normalizes paths before it matches them.
type PathNormalization string

// Path normalizations, as in Istio's mesh option pathNormalization. The default is PathBase.
const (
	PathNone        PathNormalization = "NONE"
	PathBase        PathNormalization = "BASE" // RFC 3986: dot segments, case of escapes; \ is /
	PathMerge       PathNormalization = "MERGE_SLASHES"
	PathDecodeMerge PathNormalization = "DECODE_AND_MERGE_SLASHES"
)

// NormalizePath returns the path that policies match: without query and fragment, and normalized as Envoy does
// (path_with_escaped_slashes_action, normalize_path and merge_slashes, in that order). It returns false if a proxy
// would answer 400.
func NormalizePath(path string, how PathNormalization) (string, bool) {
	if i := strings.IndexAny(path, "?#"); i >= 0 {
		path = path[:i]
	}
	if how == PathNone || path == "" {
		return path, true
	}
	if how == PathDecodeMerge {
		path = unescapeSlashes(path)
	}
	path, ok := canonicalPath(path)
	if ok && (how == PathMerge || how == PathDecodeMerge) {
		path = mergeSlashes(path)
	}
	return path, ok
}

// unescapeSlashes returns the path with %2F and %5C, in any case, as / and \.
func unescapeSlashes(path string) string {
	if strings.IndexByte(path, '%') < 0 {
		return path
	}
	return slashes.Replace(path)
}

var slashes = strings.NewReplacer("%2f", "/", "%2F", "/", "%5c", `\`, "%5C", `\`)

func mergeSlashes(path string) string {
	if !strings.Contains(path, "//") {
		return path
	}
	if strings.Trim(path, "/") == "" {
		return "//" // as in Envoy: one leading slash and one trailing
	}
	out := make([]byte, 0, len(path))
	for i := 0; i < len(path); i++ {
		if path[i] != '/' || len(out) == 0 || out[len(out)-1] != '/' {
			out = append(out, path[i])
		}
	}
	return string(out)
}

// What canonicalPath does with a byte of a path.
const (
	keep     = iota // stays as it came, escaped or not
	unescape        // is unescaped if it came escaped
	escape          // is escaped if it came unescaped
)

// pathBytes classifies the unreserved characters, which need no escape, and those that URLs must escape.
var pathBytes = func() (t [256]uint8) {
	for c := range t {
		switch b := byte(c); {
		case b >= '0' && b <= '9', b >= 'a' && b <= 'z', b >= 'A' && b <= 'Z', b == '-', b == '_', b == '~':
			t[c] = unescape
		case b <= ' ', b >= 0x7f, strings.IndexByte("\"#<>?^`{|}", b) >= 0:
			t[c] = escape
		}
	}
	return t
}()

// canonicalPath normalizes as browsers and Envoy do. It resolves dot segments (even escaped ones), treats \ as a slash,
// unescapes unreserved characters and escapes unsafe ones. Other escapes are kept. It returns false for a NUL.
func canonicalPath(path string) (string, bool) {
	if isCanonical(path) {
		return path, true
	}
	path = dropDotParameters(path)
	out := make([]byte, 0, len(path)+8)
	if path[0] != '/' && path[0] != '\\' {
		out = append(out, '/')
	}
	for i := 0; i < len(path); {
		if n := dot(path[i:]); n > 0 {
			i += n
			if len(out) == 0 || out[len(out)-1] != '/' {
				out = append(out, '.')
				continue
			}
			up, used, isDotSegment := afterDot(path[i:])
			i += used
			switch {
			case !isDotSegment:
				out = append(out, '.')
			case up:
				out = parent(out)
			}
			continue
		}
		c := path[i]
		switch x, escaped := unhex(path[i:]); {
		case escaped && x == 0, c == 0:
			return "", false
		case escaped && pathBytes[x] == unescape:
			i += 3
			out = defuseEscape(append(out, x), path[i:])
		case escaped:
			out = append(out, path[i:i+3]...)
			i += 3
		case c == '\\':
			out = append(out, '/')
			i++
		case pathBytes[c] == escape:
			out = append(out, '%', "0123456789ABCDEF"[c>>4], "0123456789ABCDEF"[c&15])
			i++
		default:
			out = append(out, c)
			i++
		}
	}
	return string(out), true
}

// defuseEscape escapes a stray % if it would form an escape with the last character, which has just been unescaped. So
// %%32F does not become %2F. rest is the input that follows.
func defuseEscape(out []byte, rest string) []byte {
	for i := max(len(out)-3, 0); i < len(out)-1; i++ {
		if _, escape := unhex(string(out[i:]) + rest[:min(len(rest), 1)]); escape {
			return slices.Insert(out, i+1, '2', '5')
		}
	}
	return out
}

// dropDotParameters strips path parameters from dot segments, as Envoy does: "/a/..;x=y/b" becomes "/a/../b". A
// parameter ends at a slash, and its content is ignored. Escaped dots are not dots here.
func dropDotParameters(path string) string {
	if strings.IndexByte(path, ';') < 0 {
		return path
	}
	var out []byte
	for path != "" {
		segment := path
		if i := strings.IndexByte(path[1:], '/'); i >= 0 {
			segment = path[:i+1]
		}
		path = path[len(segment):]
		if strings.HasPrefix(segment, "/.;") || strings.HasPrefix(segment, "/..;") {
			segment, _, _ = strings.Cut(segment, ";")
		}
		out = append(out, segment...)
	}
	return string(out)
}

// isCanonical reports whether canonicalPath would change nothing, which is true of most paths.
func isCanonical(path string) bool {
	if path[0] != '/' {
		return false
	}
	for i := 0; i < len(path); i++ {
		switch c := path[i]; {
		case c == '%' || c == '\\' || pathBytes[c] == escape:
			return false
		case c == '.' && path[i-1] == '/': // the first byte is a slash
			return false
		}
	}
	return true
}

// dot returns the length of the dot, plain or escaped, that s begins with; 0 if it does not.
func dot(s string) int {
	if s[0] == '.' {
		return 1
	}
	if strings.HasPrefix(s, "%2e") || strings.HasPrefix(s, "%2E") {
		return 3
	}
	return 0
}

// afterDot looks at what follows the first dot of a segment. is reports that the segment is "." or "..", and up that it
// is "..". used is the number of bytes consumed, including the slash.
func afterDot(s string) (up bool, used int, is bool) {
	if end, n := segmentEnd(s); end {
		return false, n, true
	}
	n := dot(s)
	if n == 0 {
		return false, 0, false
	}
	if end, m := segmentEnd(s[n:]); end {
		return true, n + m, true
	}
	return false, 0, false
}

// segmentEnd reports whether a segment ends where s begins, and the length of the slash.
func segmentEnd(s string) (bool, int) {
	if s == "" {
		return true, 0
	}
	if s[0] == '/' || s[0] == '\\' {
		return true, 1
	}
	return false, 0
}

// parent drops the last segment of a path that starts and ends with a slash.
func parent(out []byte) []byte {
	if len(out) == 1 {
		return out
	}
	return out[:bytes.LastIndexByte(out[:len(out)-1], '/')+1]
}

// unhex decodes the escape at the start of s.
func unhex(s string) (byte, bool) {
	if len(s) < 3 || s[0] != '%' {
		return 0, false
	}
	var c [1]byte
	_, err := hex.Decode(c[:], []byte(s[1:3]))
	return c[0], err == nil
}

// Operators of templates.
const (
	oneSegment  = "{*}"
	anySegments = "{**}"
)

// FitsTemplate reports whether a path matches an Envoy URI template. {*} is one non-empty segment. {**} is any number
// of segments; it may occur once, followed only by literals. Both match only the characters that RFC 3986 allows in
// paths.
func FitsTemplate(template, path string) bool {
	head, tail, several := strings.Cut(template, anySegments)
	for head != "" {
		if !strings.HasPrefix(head, oneSegment) {
			if path == "" || path[0] != head[0] {
				return false
			}
			head = head[1:]
			path = path[1:]
			continue
		}
		head = head[len(oneSegment):]
		n := 0
		for n < len(path) && pathChar(path[n]) {
			n++
		}
		if !several && !strings.Contains(head, "/") { // the last segment, which must end with head
			return n == len(path) && n > len(head) && strings.HasSuffix(path, head)
		}
		if n == 0 {
			return false
		}
		path = path[n:]
	}
	if !several {
		return path == ""
	}
	path, ends := strings.CutSuffix(path, tail)
	if !ends {
		return false
	}
	for i := 0; i < len(path); i++ {
		if path[i] != '/' && !pathChar(path[i]) {
			return false
		}
	}
	return true
}

// pathChar reports whether template operators match a character.
func pathChar(c byte) bool {
	lower := c >= 'a' && c <= 'z'
	upper := c >= 'A' && c <= 'Z'
	digit := c >= '0' && c <= '9'
	return lower || upper || digit || strings.IndexByte("-._~%!$&'()*+,;:@=", c) >= 0
}
