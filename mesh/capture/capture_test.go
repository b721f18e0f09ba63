package capture

import (
	"fmt"
	"strings"
	"testing"
)

func TestParseLists(t *testing.T) {
	ports := func(s string) string { return fmt.Sprint(ParsePorts(s)) }
	networks := func(s string) string { return fmt.Sprint(ParseNetworks(s)) }
	for _, c := range [][2]string{
		{ports(""), "[] <nil>"},
		{ports(" 80, 443,\n8080,"), "[80 443 8080] <nil>"},
		{ports("0"), `"0" is not a port`},
		{ports("80,65536"), `"65536" is not a port`},
		{ports(strings.Repeat("1,", 65)), "more than 64"},
		{networks("10.1.2.3/8, 192.0.2.1 fd00::1/64"), "[10.0.0.0/8 192.0.2.1/32 fd00::/64] <nil>"},
		{networks("db.example"), `"db.example" is not an IP address`},
		{networks("fe80::1%eth0"), "is not an IP address"},
	} {
		if !strings.Contains(c[0], c[1]) {
			t.Errorf("got %s, want %s", c[0], c[1])
		}
	}
}
