package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"regexp"
	"slices"
	"testing"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// matchesIn returns the distinct first groups of a pattern's matches in a page.
func matchesIn(c *http.Client, url, pattern string) (all []string) {
	resp := pkitest.Must(c.Get(url))
	defer resp.Body.Close()
	for _, m := range regexp.MustCompile(pattern).FindAllSubmatch(pkitest.Must(io.ReadAll(resp.Body)), -1) {
		all = append(all, string(m[1]))
	}
	return collect.Distinct(all)
}

func TestEveryViewShowsTheSameFindings(t *testing.T) {
	s := dailySite(t, "policy: {files: [policies.yaml]}\n")
	s.write("policies.yaml", "{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, "+
		"metadata: {name: a, namespace: foo}, spec: {action: MAYBE}}")
	s.serve()
	local, admin, _ := s.laptops()
	s.machine("vm")
	local.await("why vm", "Server and agent agree")
	s.sh("chmod -R o+r vm && mv $(find . -name audit.jsonl) moved.jsonl")

	// One finding is judged from the state, one comes from a component's facts, and one from an agent.
	want := []string{"agent.reported", "audit-log.moved", "policy.invalid"}
	ofCommand := func(l laptop, command string) (all []string) {
		var r struct{ Findings []health.Finding }
		if o := l.run(command + " -o json"); json.Unmarshal([]byte(o.stdout), &r) != nil {
			t.Fatalf("%s: %+v", command, o)
		}
		return collect.Distinct(collect.Map(r.Findings, func(f health.Finding) string { return f.ID }))
	}
	ui := s.start("ui", "-c", "server.yaml", "--no-browser")
	login := regexp.MustCompile(`http://\S+token=\w+`)
	s.until("the console's URL", func() bool { return login.MatchString(ui.out.String()) }, ui.out.String)
	browser := &http.Client{Jar: pkitest.Must(cookiejar.New(nil))}
	overview := pkitest.Must(browser.Get(login.FindString(ui.out.String())))
	overview.Body.Close()
	process.Eventually(t, process.Timeout, "the views agree", func() error {
		status := ofCommand(local, "status")
		console := matchesIn(browser, overview.Request.URL.String(), `<div class="muted"><code>([a-z.-]+)</code>`)
		if !slices.Equal(status, want) || !slices.Equal(console, want) || !slices.Equal(ofCommand(admin, "status"), want) {
			return fmt.Errorf("status has %q, and the console %q", status, console)
		}
		// These also check the server's host.
		doctor := ofCommand(local, "doctor")
		remote := ofCommand(admin, "doctor")
		metric := matchesIn(browser, "http://"+s.metrics+"/metrics", `chancery_findings\{code="(.*?)".*\} [1-9]`)
		lacks := slices.ContainsFunc(want, func(id string) bool { return !slices.Contains(doctor, id) })
		if lacks || !slices.Equal(remote, doctor) || !slices.Equal(metric, doctor) {
			return fmt.Errorf("doctor has %q, a remote doctor %q, and the metric %q", doctor, remote, metric)
		}
		return nil
	})
	local.expect("status", 3, "reported file.exposed")
	local.expect("why vm", 1, "file.exposed .* is reported by the agent")
}

func TestWhyKnowsThatAForeignIDIsNotOurs(t *testing.T) {
	s := dailySite(t, "")
	s.serve()
	local, _, _ := s.laptops()
	local.expect("revoke /web --wait 0s", 0, "")
	local.expect("why /web", 1, "it is revoked")
	local.expect("why spiffe://cluster.local/web", 1, "it is revoked")
	local.expect("why spiffe://other.example/web", 1, "the identity is not revoked")
}
