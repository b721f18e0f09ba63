package policy_test

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/test/process"
)

// envoyPaths returns paths that proxies normalize, and similar ones that they leave unchanged.
func envoyPaths() []string {
	all := []string{"/", "/app", "/app/", "/app//", "//", "//app", "/app/../admin", "/app/./x", "/app/.", "/app/..", "/..", "/../..", "/.", "/./", "/a/b/../../../c", "/app//../admin",
		"/app//../../admin", "/app/%2f", "/app%2f/", "/xyz%30..//abc", "/app/%2E./admin", "/app/.%2e/admin", "/app/%2e%2E", "/app/%2e", `/app\admin`, `/app/\/\/\admin`, `/app\..\x`, `/%2Fapp%5cadmin%5Cabc`,
		`/%5Capp%2f%5c%2F%2e%2e%2fadmin%5c\abc`, "/%c0%2e%c0%2e/admin", "/%c0%2fadmin", "/0x2e0x2e/admin", "/%25c0%25ae", "/%252e%252e/admin", "/%252e%252e%252fadmin", "/%c0%ae%c0%ae/admin", "/...", "/.../admin",
		"/..;/admin", "/;/admin", "/admin;a=b/xyz", "/admin,a=b", "/Admin", "/a.b", "/a..b", "/a/.b", "/a/..b", "/a/b.", "/a/b..", "/a/%2eb", "/a%", "/a%2", "/a%zz/b", "/%", "/a%00", "/%00/../b", "/a?b=//../c", "/a/../b?c=/../d",
		"/a%3Fb", "/a%23b", "/?", "/a?%00", "/a/%2F%2f/c", "/a/%5C%5c/c", "/a%2E", "/a%2e/b", "/x/%2e%2e%2fy", "/x/..%2fy", "/x/..%5cy", `/x/..\y`, "/a|b", "/a^b", "/a`b", "/a{b}", "/a[b]", "/a<b>", "/a\"b", "/a'b", "/a*b", "/a=b",
		"/a!$&()+,;:@b", "/~a-b_c.d", "///", "/a/..;/b", "/a/..;x=y/b", "/a/.;/b", "/a/.;x/b", "/a/..%3b/b", "/a/..%3B/b", "/a/%2e%2e;/b", "/a/%2e.;p/b", "/a/..;", "/a/.;", "/a/..;x", "/a/.;x", "/a/...;/b", "/a/x;/../b",
		"/a;x/..;y/b", "/a/..;x;y/b", `/a/..;\b`, `/a/..;x\b`, "/a/.%2e;/b", "/a/.%3b/b", "/a/..;%2f/b", "/a/..;x%5cb/c", "/a/b..;/c", "/a/;../b", "/a/..;..;/b", "/a/..;/..;/b", "/a/..;//b", "/..;a/..;b/x", "/a/..;?q", "/a/..;x?q",
		"/a/..x;/b", "/a/.;./b", "/a/.;../b", "/a/..;%00/b", "/a/..;./b", "/a/..;../b", "/a/.;/../b", "/a/.;.", "/a/..;%2e/b", `/a\..;/b`, `/a\..;x/b`, `/a/x\.;y/b`, "/a/b/..;/..;x/..;y", "/a//..;/b", "/a/..;/", "/a/.;/", "/a/..;\\/b", "/.;", "/..;", "/x..;y/z", "/x/.;;/z", "/a%2f..;/b", "/a/..;%5c../b"}
	for i := 1; i < 256; i++ {
		all = append(all, fmt.Sprintf("/p%%%02x/q", i), fmt.Sprintf("/p%%%02X/../q", i))
	}
	for c := byte('!'); c < 0x7f; c++ {
		if c != '?' && c != '#' {
			all = append(all, "/c"+string(c)+"c", "/c/"+string(c), "/c/"+string(c)+"./x")
		}
	}
	return all
}

// TestEnvoyNormalizesTheSame checks that NormalizePath agrees with a real Envoy in each path normalization mode.
func TestEnvoyNormalizesTheSame(t *testing.T) {
	envoy := process.Tool(t, "envoy")
	hows := map[policy.PathNormalization]map[string]any{
		policy.PathNone:        {"normalize_path": false},
		policy.PathBase:        {"normalize_path": true},
		policy.PathMerge:       {"normalize_path": true, "merge_slashes": true},
		policy.PathDecodeMerge: {"normalize_path": true, "merge_slashes": true, "path_with_escaped_slashes_action": "UNESCAPE_AND_FORWARD"},
	}
	var listeners []any
	addresses := make(map[policy.PathNormalization]string)
	for how, options := range hows {
		port, err := process.FreePort()
		if err != nil {
			t.Fatal(err)
		}
		addresses[how] = fmt.Sprint("127.0.0.1:", port)
		listeners = append(listeners, pathListener(string(how), port, options))
	}
	admin := filepath.Join(t.TempDir(), "admin")
	bootstrap, err := json.Marshal(map[string]any{"static_resources": map[string]any{"listeners": listeners}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "envoy.json")
	if err := os.WriteFile(file, bootstrap, 0o600); err != nil {
		t.Fatal(err)
	}
	p := process.StartEnvoy(t, envoy, file, "--admin-address-path", admin)
	compared := 0
	refused := 0
	for how, address := range addresses {
		p.WaitFor(t, process.Timeout, "listener "+string(how), func() error {
			c, err := net.Dial("tcp", address)
			if err == nil {
				c.Close()
			}
			return err
		})
		for _, path := range envoyPaths() {
			got, ok, err := throughEnvoy(address, path)
			if err != nil {
				t.Fatalf("%s %q: %v\n%s", how, path, err, p.LogTail(10))
			}
			want, taken := policy.NormalizePath(path, how)
			got, _, _ = strings.Cut(got, "?")
			switch {
			case !ok && !taken:
				refused++
			case ok != taken || got != want:
				t.Errorf("%s: Envoy makes %q (taken: %v) of %q; we make %q (taken: %v)", how, got, ok, path, want, taken)
			}
			compared++
		}
	}
	t.Logf("agreed: %d paths on Envoy, %d of them refused", compared, refused)
}

func pathListener(name string, port int, options map[string]any) map[string]any {
	hcm := map[string]any{
		"@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager", "stat_prefix": name,
		"http_filters": []any{map[string]any{"name": "router", "typed_config": map[string]any{"@type": "type.googleapis.com/envoy.extensions.filters.http.router.v3.Router"}}},
		"route_config": map[string]any{"virtual_hosts": []any{map[string]any{"name": "all", "domains": []string{"*"},
			"routes": []any{map[string]any{"match": map[string]any{"prefix": ""}, "direct_response": map[string]any{"status": 200},
				"response_headers_to_add": []any{map[string]any{"header": map[string]any{"key": "x-path", "value": "%REQ(:path)%"}}}}}}}},
	}
	for k, v := range options {
		hcm[k] = v
	}
	return map[string]any{"name": name, "address": map[string]any{"socket_address": map[string]any{"address": "127.0.0.1", "port_value": port}},
		"filter_chains": []any{map[string]any{"filters": []any{map[string]any{"name": "http", "typed_config": hcm}}}}}
}

// throughEnvoy sends a path verbatim and returns it as normalized by Envoy, or false if Envoy responds with 400.
func throughEnvoy(address, path string) (string, bool, error) {
	c, err := net.Dial("tcp", address)
	if err != nil {
		return "", false, err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		return "", false, err
	}
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", path); err != nil {
		return "", false, err
	}
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return "", false, err
	}
	defer r.Body.Close()
	if _, err := io.Copy(io.Discard, r.Body); err != nil {
		return "", false, err
	}
	switch r.StatusCode {
	case http.StatusOK:
		return r.Header.Get("x-path"), true, nil
	case http.StatusBadRequest:
		return "", false, nil
	}
	return "", false, fmt.Errorf("Envoy answers %s", r.Status)
}
