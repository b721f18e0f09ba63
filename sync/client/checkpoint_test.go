package client

import (
	"encoding/base64"
	"testing"
)

// Any input either fails to parse or yields a checkpoint that does not contradict itself.
func FuzzCheckpointParse(f *testing.F) {
	root := base64.StdEncoding.EncodeToString(make([]byte, 32))
	for _, text := range []string{
		"log.test/one\n4\n" + root + "\n\n\u2014 log.test/one p03RzT8DFeUz\n", "log.test/one\n0\n" + root + "\nmore\n\n\u2014 other AAAAAAAA\n\u2014 log.test/one AAAAAAAA\n",
		"", "\n\n", "a\n-1\nb\n\n\u2014 a AAAAAAAA\n",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		c, err := ParseCheckpoint(text)
		if err != nil {
			return
		}
		if kind, why := c.Contradicts(c, true); kind != "" || c.Text != text || c.Size < 0 || c.Origin == "" {
			t.Errorf("%q is read as %+v: %s %s", text, c, kind, why)
		}
	})
}
