package pkcs10_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestParseNamesTheMalformedPart(t *testing.T) {
	const version, subject, key, attributes, signature = 0, 1, 2, 3, 4
	der := pkitest.DER
	public := pkitest.NewKey().Public()
	requested := func(value string) string {
		return der(0xa0, der(0x30, der(0x06, tbs.Octets([]int{1, 2, 840, 113549, 1, 9, 14})), der(0x31, value)))
	}
	extensions := func(n int) string {
		var all []string
		for i := range n {
			all = append(all, der(0x30, der(0x06, tbs.Octets([]int{1, 2, i})), der(0x04)))
		}
		return requested(der(0x30, all...))
	}
	good := []string{der(0x02, "\x00"), der(0x30), string(pkitest.Must(tbs.Key(public))), der(0xa0), der(0x03, "\x00")}
	for _, c := range []struct {
		part     int
		as, want string
	}{
		{attributes, extensions(50), "<nil>"},
		{attributes, extensions(51), "more than 50"},
		{version, "", "no version"},
		{subject, der(0x31), "no subject"},
		{subject, der(0x30, der(0x30)), "malformed subject"},
		{subject, der(0x30, der(0x31, der(0x30))), "malformed subject"},
		{key, "", "no subjectPKInfo"},
		{attributes, "", "missing attributes"},
		{attributes, der(0xa0) + der(0x05), "trailing data after them"},
		{attributes, der(0xa0, der(0x30)), "malformed attribute"},
		{attributes, requested(der(0x30) + der(0x30)), "malformed requested extensions"},
		{attributes, requested(der(0x30, der(0x30))), "malformed requested extension"},
		{signature, der(0x03, "\x01\x80"), "missing signature"},
		{signature, good[signature] + der(0x05), "trailing data after it"},
	} {
		parts := slices.Clone(good)
		parts[c.part] = c.as
		algorithm := string(pkitest.Must(tbs.AlgorithmOf(public)).ID)
		request := der(0x30, der(0x30, parts[:signature]...), algorithm, parts[signature])
		if _, err := pkcs10.Parse([]byte(request)); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%.40x: got %v, want %q", c.as, err, c.want)
		}
	}
}
