package main

import "testing"

func TestPluginSuggestions(t *testing.T) {
	suggest := suggester(newRoot())
	for text, want := range map[string]string{
		"Follow it with `chancery rotate status -w`.": "Follow it with `kubectl chancery rotate status -w`.",
		"  chancery status\n  chancery doctor":        "  kubectl chancery status\n  kubectl chancery doctor",
		"kubectl chancery status":                     "",
		"chancery agent --join TOKEN":                 "",
		"namespace chancery has no pods":              "",
		"/usr/bin/chancery status":                    "",
	} {
		if want == "" {
			want = text
		}
		if got := suggest(text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
