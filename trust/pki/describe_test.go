package pki

import (
	"strings"
	"testing"

	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
)

func TestDescribeAttribute(t *testing.T) {
	const commonName = "\x55\x04\x03"
	for _, tc := range []struct{ oid, value, want string }{
		{commonName, "web", `"CN=web"`},
		{"\x55\x04\x0b", "shop", `"OU=shop"`},
		{"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x01", "a@example.org", `"emailAddress=a@example.org"`},
		{"\x09\x92\x26\x89\x93\xf2\x2c\x64\x01\x19", "org", `"DC=org"`},
		{"\x2a\x03", "unknown", `"1.2.3=unknown"`},
		{"\x80", "malformed", `"(80)=malformed"`},
		{"", "empty", `"()=empty"`},
		{commonName, "a\n\x1b\xff\"", `"CN=a\n\x1b\xff\""`},
		{commonName, strings.Repeat("a", 999), `"CN=` + strings.Repeat("a", 80) + `"`},
		{strings.Repeat("\x01", 999), "long", `"0.` + strings.Repeat("1.", 19) + `=long"`},
	} {
		if got := DescribeAttribute([]byte(tc.oid), []byte(tc.value)); got != tc.want {
			t.Errorf("got %s, want %s", got, tc.want)
		}
	}
}

func TestDescribeSAN(t *testing.T) {
	const malformed = "a malformed subject alternative name"
	primitive := func(n cbasn1.Tag) cbasn1.Tag { return n.ContextSpecific() }
	for _, tc := range []struct {
		tag         cbasn1.Tag
		value, want string
	}{
		{primitive(0).Constructed(), "", "an otherName, such as a UPN"},
		{primitive(1), "a@example.org", `the email address "a@example.org"`},
		{primitive(2), "web\n", `the DNS name "web\n"`},
		{primitive(2), strings.Repeat("a", 999), `the DNS name "` + strings.Repeat("a", 80) + `"`},
		{primitive(3).Constructed(), "", "an X.400 address"},
		{primitive(4).Constructed(), "", "a directory name"},
		{primitive(5).Constructed(), "", "an EDI party name"},
		{primitive(6).Constructed(), "spiffe://a/b", malformed},
		{primitive(7), "\x0a\x00\x00\x01", "the IP address 10.0.0.1"},
		{primitive(7), strings.Repeat("\x00", 15) + "\x01", "the IP address ::1"},
		{primitive(7), "\x0a", malformed},
		{primitive(8), "\x2a\x03", "a registered ID"},
		{primitive(9), "", malformed},
		{cbasn1.INTEGER, "web", malformed}, // it has the number of a DNS name, in another class
	} {
		if got := DescribeSAN(tc.tag, []byte(tc.value)); got != tc.want {
			t.Errorf("tag %#x: got %s, want %s", tc.tag, got, tc.want)
		}
	}
}
