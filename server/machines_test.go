package server

import (
	"net"
	"os"
	"strings"
	"testing"
)

func TestDefaultAddressInJoinTokens(t *testing.T) {
	host, _ := os.Hostname()
	for _, c := range []struct{ listen, names, want string }{
		{"192.0.2.1", "ca.example.org", "192.0.2.1:8443"},
		{"0.0.0.0", "localhost 127.0.0.1 ca.example.org", "ca.example.org:8443"},
		{"::", "2001:db8::1", "[2001:db8::1]:8443"},
		{"::", "", host + ":8443"},
	} {
		got := outsideAddress(&net.TCPAddr{IP: net.ParseIP(c.listen), Port: 8443}, strings.Fields(c.names))
		if got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
