package ads

import (
	"fmt"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func TestReport(t *testing.T) {
	line := func(chain, peer, client string) string {
		return fmt.Sprintf(`{"chain":%q,"direction":"inbound","downstream_direct_remote_address":%q,`+
			`"downstream_local_address":"10.0.0.2:80","downstream_peer_uri_san":%s,"namespace":"shop",`+
			`"start_time":"2026-11-30T08:00:00.000Z","workload":"web"}`+"\r\n", chain, client, peer)
	}
	mtls := line("mtls-http", `"spiffe://td/a"`, "10.0.0.1:1")
	plain := line("plain-http", "null", "10.0.0.9:1")
	event := func(name string) string {
		return fmt.Sprintf(`{"chain":"mtls-http","direction":"inbound","event":%q,"client":"10.0.0.9:1",`+
			`"server":"10.0.0.2:80","namespace":"shop","workload":"web"}`+"\n", name)
	}
	denied := strings.Replace(plain, "{",
		`{"response_code_details":"rbac_access_denied_matched_policy[ns[shop]-peerauthentication[a]-strict]",`, 1)
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(mtls + plain)
	for name, c := range map[string]struct{ log, want string }{
		"empty":            {"", "no inbound requests"},
		"other lines":      {"[info] starting {\n" + `{"direction":"outbound"}`, "no inbound requests"},
		"failed handshake": {line("mtls-tcp", "null", "10.0.0.1:1"), "no inbound requests"},
		"only mTLS":        {"noise\n" + mtls + mtls, "mtls 2:"},
		"grouped":          {plain + mtls + line("plain-tcp", "null", "10.0.0.9:2"), "mtls 1: shop/web 80 10.0.0.9 2"},
		"refused":          {plain + denied + event(EventRefused), "mtls 0: shop/web 80 10.0.0.9 3 (2 refused)"},
		"bad certificate":  {mtls + event(EventHandshakeFailed), "mtls 1:"},
		"prefixed":         {"[pod/web/proxy] 2026-11-30T08:00:01Z " + plain, "mtls 0: shop/web 80 10.0.0.9 1"},
		"UTF-16":           {utf16, "mtls 1: shop/web 80 10.0.0.9 1"},
		"truncated":        {mtls + plain[:40], "1 access log line is damaged"},
		"no address":       {mtls + line("plain-tcp", "null", ""), "1 access log line is damaged"},
		"long line":        {mtls + strings.Repeat("x", maxLine+1), "a line is longer"},
	} {
		var s PlaintextScanner
		var r *PlaintextReport
		_, err := s.Read(strings.NewReader(c.log))
		if err == nil {
			r, err = s.Report()
		}
		if err != nil {
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v; want %q", name, err, c.want)
			}
			continue
		}
		got := fmt.Sprintf("mtls %d:", r.MTLS)
		for _, x := range r.Senders {
			got += fmt.Sprintf(" %s %d %s %d", x.Workload, x.Port, x.Client, x.Entries)
			if x.Refused > 0 {
				got += fmt.Sprintf(" (%d refused)", x.Refused)
			}
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
