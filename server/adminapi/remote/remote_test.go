package remote

import (
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	alice := []string{"spiffe://td/admin/alice"}
	for want, c := range map[string]Config{
		"":               {Listen: "0.0.0.0:8443"},
		"0.0.0.0:8445":   {Listen: "0.0.0.0:8443", Admins: alice},
		"[::1]:8445":     {Listen: "[::1]:8443", Viewers: alice},
		"127.0.0.1:0":    {Listen: "127.0.0.1:0", Others: true},
		"127.0.0.1:9000": {Listen: "0.0.0.0:8443", AdminListen: "127.0.0.1:9000"},
	} {
		if s, err := Parse(c); err != nil || s.Listen != want {
			t.Errorf("%+v: got %+v, %v; want to listen on %q", c, s, err, want)
		}
	}
	for want, c := range map[string]Config{
		`admins[0]: "alice" is not a SPIFFE ID`: {Admins: []string{"alice"}},
		"is reserved":                           {Viewers: []string{"spiffe://td/chancery/server"}},
		"already listed in admins":              {Admins: alice, Viewers: alice},
		"the limit is 1000":                     {Admins: make([]string, 1001)},
		"adminListen":                           {AdminListen: "8445"},
		"set adminListen":                       {Listen: ":8445", Admins: alice},
	} {
		if _, err := Parse(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
