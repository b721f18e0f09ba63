package envoytest

import (
	"fmt"
	"net/netip"
	"strings"

	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
)

// findRemote takes the client's address from X-Forwarded-For, as the connection manager trusts it.
func (t *traffic) findRemote(m *hcmv3.HttpConnectionManager) error {
	if len(m.GetOriginalIpDetectionExtensions()) > 0 {
		return fmt.Errorf("original IP detection extensions are not supported")
	}
	hops := int(m.GetXffNumTrustedHops())
	t.remote = t.Peer.Source
	if m.GetUseRemoteAddress().GetValue() {
		if hops == 0 {
			return nil
		}
		hops--
	}
	list := strings.Split(strings.Join(t.headers["x-forwarded-for"], ","), ",")
	if hops >= len(list) {
		return nil
	}
	if a, err := netip.ParseAddr(strings.TrimSpace(list[len(list)-1-hops])); err == nil && a.Zone() == "" {
		t.remote = a
	}
	return nil
}

// normalise applies the connection manager's path normalization, or denies the request with 400.
func (t *traffic) normalise(m *hcmv3.HttpConnectionManager) error {
	if m.GetPathNormalizationOptions() != nil {
		return fmt.Errorf("path_normalization_options are not supported")
	}
	if strings.Contains(t.path, "#") || t.path == "" || t.path[0] != '/' {
		t.result.deny("path", 400)
		return nil
	}
	path, query, _ := strings.Cut(t.path, "?")
	if len(path) < len(t.path) {
		query = "?" + query
	}
	switch m.GetPathWithEscapedSlashesAction() {
	case hcmv3.HttpConnectionManager_IMPLEMENTATION_SPECIFIC_DEFAULT, hcmv3.HttpConnectionManager_KEEP_UNCHANGED:
	case hcmv3.HttpConnectionManager_UNESCAPE_AND_FORWARD:
		path = strings.NewReplacer("%2f", "/", "%2F", "/", "%5c", `\`, "%5C", `\`).Replace(path)
	default:
		return fmt.Errorf("path_with_escaped_slashes_action %v is not supported", m.GetPathWithEscapedSlashesAction())
	}
	if m.GetNormalizePath().GetValue() {
		if strings.Contains(path, "%00") {
			t.result.deny("path", 400)
			return nil
		}
		path = withoutDots(escapes(strings.ReplaceAll(path, `\`, "/")))
	}
	if m.GetMergeSlashes() && strings.Contains(path, "//") {
		words := strings.FieldsFunc(path, func(r rune) bool { return r == '/' })
		end := ""
		if strings.HasSuffix(path, "/") {
			end = "/"
		}
		path = "/" + strings.Join(words, "/") + end // a path of only slashes becomes "//", as in Envoy
	}
	t.path = path + query
	return nil
}

// escapes decodes the escapes of unreserved characters, and escapes the characters that a path may not contain.
func escapes(path string) string {
	var out strings.Builder
	for i := 0; i < len(path); i++ {
		var b byte
		if n, err := fmt.Sscanf(path[i:min(len(path), i+3)], "%%%02x", &b); err == nil && n == 1 && len(path) >= i+3 && isHex(path[i+1]) && isHex(path[i+2]) {
			if b < 0x80 && (strings.IndexByte("-._~", b) >= 0 || isAlnum(b)) {
				out.WriteByte(b)
			} else {
				out.WriteString(path[i : i+3])
			}
			i += 2
			continue
		}
		if c := path[i]; c <= ' ' || c >= 0x7f || strings.IndexByte("\"#<>?^`{|}", c) >= 0 {
			fmt.Fprintf(&out, "%%%02X", c)
		} else {
			out.WriteByte(c)
		}
	}
	return out.String()
}

func isAlnum(b byte) bool {
	return ('0' <= b && b <= '9') || ('a' <= b && b <= 'z') || ('A' <= b && b <= 'Z')
}
func isHex(b byte) bool {
	return ('0' <= b && b <= '9') || ('a' <= b && b <= 'f') || ('A' <= b && b <= 'F')
}

// withoutDots resolves dot segments. A ".." removes the segment before it, even an empty one.
func withoutDots(path string) string {
	in := strings.Split(path[1:], "/")
	var out []string
	for i, s := range in {
		last := i == len(in)-1
		switch s {
		case ".", "..":
			if s == ".." && len(out) > 0 {
				out = out[:len(out)-1]
			}
			if last {
				out = append(out, "")
			}
		default:
			out = append(out, s)
		}
	}
	return "/" + strings.Join(out, "/")
}
