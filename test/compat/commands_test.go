package compat

import (
	"errors"
	"fmt"
	"regexp"
	"testing"
)

// TestCommands runs the commands of one version against the other version's server. The current ones must print every
// JSON key that the released ones do.
func TestCommands(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"released server", "current server"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			old, now := newSite(t)
			if name == "released server" {
				testCommands(old, now, old)
			} else {
				testCommands(old, now, now)
			}
		})
	}
}

var jsonKey = regexp.MustCompile(`"(\w+)":`)

func testCommands(old, now, server site) {
	keys := `policy: {files: [policy.yaml]}, naming: {rules: [{service: a/web, identities: []}]},
  rotation: {readers: 1h}, jwt: {}`
	reports := []string{
		"status", "doctor", "authority show", "replica list", "revoke list", "rotate plan --root", "rotate status",
		"trust list", "naming list", "naming show a/web", "policy status", "log search " + workloadID,
		"log audit --against agents", "whoami", "jwt keys", "machine list", "join-token list", "registration list",
		"log events --event admin",
	}
	server.write("policy.yaml", closedPolicy)
	server.configureServer("server", sqlite, keys)
	server.configureSidecar("agent", "labels: {}")
	old.run("authority init" + c)
	server.startServer()
	server.start("agent", "agent", "/readyz")
	for i, s := range []site{old, now} {
		id := fmt.Sprint(workloadID, i)
		s.await(fetch, workloadID)
		s.run("revoke " + id + c)
		server.await("revoke list"+c, id)
		s.run(fmt.Sprintf("state export -o export%d", i) + c)
		s.joinToken(fmt.Sprint("vm", i))
		s.register()
	}
	for _, report := range reports {
		// Both are repeated, because some keys depend on the moment.
		now.eventually(report+" prints the released keys", func() (string, error) {
			want, oldErr := old.report(report + " -o json" + c)
			got, nowErr := now.report(report + " -o json" + c)
			return "", errors.Join(oldErr, nowErr, missing(want, "{"), missing(got, jsonKey.FindAllString(want, -1)...))
		})
	}
	for _, s := range []site{old, now} {
		s.await("rotate start --root" + c)
		s.run("rotate pause" + c)
		s.await("rotate status -o json"+c, `"paused"`)
		s.run("rotate resume" + c)
		s.run("rotate abort" + c)
		server.await("rotate status -o json"+c, `"aborted"`)
	}
}
