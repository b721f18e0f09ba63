package policy

import (
	"bytes"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestCompletion(t *testing.T) {
	for line, want := range map[string]string{
		"check --ignore ":     "shadowed-rule\nallow-denied\n",
		"explain --external ": "allow\ndeny\n:4\n",
		"explain --method ":   "GET\nHEAD\n",
		"diff @":              "@cluster\n@server\n:4\n",
		"diff @server ":       ":0\n", // file names
	} {
		var out bytes.Buffer
		cmd := Command("")
		cmd.SetArgs(append([]string{cobra.ShellCompNoDescRequestCmd}, strings.Split(line, " ")...))
		cmd.SetOut(&out)
		cmd.SetErr(io.Discard)
		if err := cmd.Execute(); err != nil || !strings.HasPrefix(out.String(), want) {
			t.Errorf("%q: got %q, %v; want prefix %q", line, out.String(), err, want)
		}
	}
}

func TestEveryCommandOffersJSON(t *testing.T) {
	for _, cmd := range Command("").Commands() {
		if f := cmd.Flags().ShorthandLookup("o"); f == nil || !strings.Contains(f.Usage, "json") {
			t.Errorf("policy %s has no -o json", cmd.Name())
		}
	}
}
