package main

import (
	"encoding/json"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
)

func TestVersionFromBuildInfo(t *testing.T) {
	info := func(version, modified string) *debug.BuildInfo {
		return &debug.BuildInfo{GoVersion: "go1", Main: debug.Module{Version: version}, Settings: []debug.BuildSetting{
			{Key: "vcs.revision", Value: "ab"}, {Key: "vcs.modified", Value: modified},
		}}
	}
	noVCS := &debug.BuildInfo{GoVersion: "go1", Main: debug.Module{Version: "(devel)"}}
	for want, b := range map[string]build{
		"devel, " + runtime.Version():          buildOf(nil, "", ""),
		"devel, go1":                           buildOf(noVCS, "", ""),
		"v1, revision ab, go1":                 buildOf(info("v1", "false"), "", ""),
		"devel, revision ab with changes, go1": buildOf(info("", "true"), "", ""),
		"devel, revision cd, go1":              buildOf(noVCS, "", "cd"),
		"v2, revision cd, go1":                 buildOf(info("v1", "false"), "v2", "cd"),
	} {
		if b.String() != want {
			t.Errorf("got %q, want %q", b, want)
		}
	}
}

func TestVersionCommand(t *testing.T) {
	oldVersion := version
	oldCommit := commit
	t.Cleanup(func() {
		version = oldVersion
		commit = oldCommit
	})
	version = "v1.2.3"
	commit = "0123abc"
	text := stdoutOf(t, "version")
	if !strings.HasPrefix(text, "chancery version v1.2.3, revision 0123abc") || text != stdoutOf(t, "--version") {
		t.Errorf("version prints %q, --version %q", text, stdoutOf(t, "--version"))
	}
	var got map[string]any
	if err := json.Unmarshal([]byte(stdoutOf(t, "version", "-o", "json")), &got); err != nil {
		t.Fatal(err)
	}
	if got["version"] != "v1.2.3" || got["commit"] != "0123abc" || got["goVersion"] != runtime.Version() {
		t.Errorf("JSON: %v", got)
	}
}
