package meshwhy

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseCall(t *testing.T) {
	const invalid = ""
	for to, want := range map[string]string{
		"cart":                            "shop/cart:0",
		"bank/cart:80":                    "bank/cart:80",
		"Cart.bank":                       "bank/cart:0 cart.bank",
		"cart.bank.svc.cluster.local.:80": "bank/cart:80",
		"db-0.db.bank.svc:5432":           "bank/db:5432",
		"10.1.0.2:8080":                   "/:8080 10.1.0.2",
		"[FD00:0::2]:8080":                "/:8080 fd00::2",
		"fd00::2":                         invalid,
		"API.example.com.:443":            "/:443 api.example.com",
		"*.example.com:443":               invalid,
		"https://api.example.com":         invalid,
		"http://cart":                     invalid,
		"cart:0":                          invalid,
		"":                                invalid,
	} {
		got := invalid
		q, err := ParseCall("shop/web", to, "")
		if err == nil {
			got = strings.TrimSpace(fmt.Sprint(q.ServiceNamespace, "/", q.Service, ":", q.Port, " ", q.Host))
		}
		if got != want {
			t.Errorf("%q: got %q (%v), want %q", to, got, err, want)
		}
	}
}
