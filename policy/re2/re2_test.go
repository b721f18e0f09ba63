package re2

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func TestFitsRejectsInvalidAndOversizedExpressions(t *testing.T) {
	for _, expr := range []string{"", "(", `\pL`, `\p{Zl}`, "(?=a)", "a{1000}", strings.Repeat("a{1000}", 1<<16)} {
		if Fits(expr) {
			t.Errorf("%.40q fits", expr)
		}
	}
	if !Fits(strings.Repeat("a", 96)) || Fits(strings.Repeat("a", 97)) {
		t.Error("the longest literal that fits should have 96 bytes")
	}
}

// typical are expressions like those that Chancery emits and that routes use. Their estimates must be tight.
var typical = []string{
	".+", "(?s).+", ".*/ns/payments/.*", ".*/ns/[^/]*-prod/.*", "spiffe://[^/]*example\\.org/.*",
	"spiffe://.+/ns/payments-production/(.+/|)sa/settlement-reconciler-worker(/.+)?",
	"[[:ascii:]]*/ns/team[[:ascii:]]*/[[:ascii:]]*", `/api/v[12]/users/\d+(/.*)?`, `/books/[^/]+/edit`,
	`/orders/[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}`, `/static/.*\.(css|js|png)`,
	`(?i)bearer [\w.-]+`, `/[a-zA-Z0-9_-]{1,12}`, "GET|POST|PUT", `/größe/\S+`,
}

func randomExpr(r *rand.Rand, depth int) string {
	pick := func(of ...string) string { return of[r.IntN(len(of))] }
	var b strings.Builder
	for range r.IntN(5) {
		if depth > 0 && r.IntN(3) == 0 {
			parts := make([]string, 1+r.IntN(3))
			for i := range parts {
				parts[i] = randomExpr(r, depth-1)
			}
			b.WriteString(pick("(", "(?:", "(?:", "(?i:", "(?s:", "(?m:") + strings.Join(parts, "|") + ")")
		} else {
			b.WriteString(pick("a", "a", "b", "ab", "abc", "k", "A", "/", "ä", "€", "😀", ".", "[^/]", `\d`, `\w`,
				`\S`, "[a-c]", "[Aa]", "[ä-€]", `[^\x{100}-\x{12345}]`, `[\x00-\x{10FFFF}]`, "^", "$", `\b`))
		}
		b.WriteString(pick("", "", "", "", "", "", "*", "+", "?", "*?", "+?", "??", "{2}", "{0,2}", "{1,3}", "{2,}"))
	}
	return b.String()
}

// TestSizeAgainstEnvoy compares the estimates with the program sizes that the oldest supported Envoy reports.
func TestSizeAgainstEnvoy(t *testing.T) {
	count := 2000
	if process.Full() {
		count = 50_000
	}
	r := rand.New(rand.NewPCG(1, 2))
	exprs := append([]string{strings.Repeat("a", 96)}, typical...)
	for len(exprs) < count {
		expr := randomExpr(r, r.IntN(4))
		if n, ok := size(expr); ok && n <= 2*maxProgram {
			exprs = append(exprs, expr)
		}
	}
	actual := envoySizes(t, exprs)
	for i, expr := range exprs {
		n, _ := size(expr)
		if actual[expr] == 0 {
			t.Fatalf("Envoy reported no size for %q", expr)
		}
		if n < actual[expr] || (i <= len(typical) && n > actual[expr]+2) {
			t.Errorf("%q: estimated %d, Envoy has %d", expr, n, actual[expr])
		}
	}
}

// envoySizes has Envoy load the expressions with a warning threshold of zero, so that it logs every size.
func envoySizes(t *testing.T, exprs []string) map[string]int {
	t.Helper()
	envoy := process.Tool(t, process.OldestEnvoy)
	routes := make([]string, len(exprs))
	for i, expr := range exprs {
		quoted, _ := json.Marshal(expr)
		routes[i] = fmt.Sprintf(`{"match": {"safe_regex": {"regex": %s}}, "direct_response": {"status": 200}}`, quoted)
	}
	file := filepath.Join(t.TempDir(), "envoy.json")
	if err := os.WriteFile(file, fmt.Appendf(nil, bootstrap, strings.Join(routes, ",")), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), envoy, "--mode", "validate", "-c", file, "-l", "warning",
		"--log-format", "%v", "--disable-hot-restart").CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out[max(0, len(out)-2000):])
	}
	sizes := map[string]int{}
	for _, m := range regexp.MustCompile(`regex '(.*)' RE2 program size of (\d+) `).FindAllSubmatch(out, -1) {
		sizes[string(m[1])], _ = strconv.Atoi(string(m[2]))
	}
	return sizes
}

const bootstrap = `{
"layered_runtime": {"layers": [{"name": "sizes", "static_layer":
	{"re2.max_program_size.warn_level": 0, "re2.max_program_size.error_level": 100000}}]},
"static_resources": {"listeners": [{
	"address": {"socket_address": {"address": "127.0.0.1", "port_value": 0}},
	"filter_chains": [{"filters": [{"name": "http", "typed_config": {
		"@type": "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
		"stat_prefix": "sizes",
		"route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [%s]}]}}}]}]}]}}`
