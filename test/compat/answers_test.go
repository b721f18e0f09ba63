package compat

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// This file has the values that must come back: what a release says about its data, and how that is compared.

const (
	showAuthority     = "authority show -o json"
	listTrust         = "trust list -o json"
	showRotation      = "rotate status -o json"
	showBundleKey     = "bundle-key show -o json"
	listRevocations   = "revoke list -o json"
	listMachines      = "machine list -o json"
	listRegistrations = "registration list -o json"
	listReplicas      = "replica list -o json"
	listClusters      = "downstream list -o json"
	listJWTKeys       = "jwt keys -o json"
	searchLog         = "log search -o json " + workloadID
	fetchFromMachine  = "svid fetch -o json --socket machine.sock"
)

// questions are the commands that a server is asked, by a text in its config or in the names of its site's files.
var questions = map[string][]string{
	"": {
		showRoots, showAuthority, listTrust, listRevocations, showRotation, showBundleKey,
		listReplicas, searchLog,
	},
	"jwt:":       {listJWTKeys},
	".token":     {listMachines, "join-token list -o json", listRegistrations},
	"10s":        {listClusters},
	"global:":    {listClusters},
	"spire.json": {"spire status -o json"},
	"minted":     {"svid list -o json"},
	"policy:":    {"policy status -o json"},
	"naming:":    {"naming list -o json"},
}

// askAll starts a site's machine agent and its server, each alone, and asks them what they have.
func (s site) askAll() map[string]map[string]string {
	all := map[string]map[string]string{}
	s.Wrapper = nil
	if s.has("machine.yaml") {
		all["machine"] = s.askMachine()
	}
	if s.has("server.yaml") {
		all["server"] = s.askServer()
	}
	return all
}

func (s site) askMachine() map[string]string {
	defer s.start("agent", "machine", "/healthz").Kill()
	s.Wrapper = []string{"timeout", "5"} // its cache may be empty
	out, _ := s.try(fetchFromMachine)
	return map[string]string{fetchFromMachine: abridged(out)}
}

// askServer returns nothing for a server that cannot start.
func (s site) askServer() map[string]string {
	p := s.launch("server", "server"+c)
	defer p.Kill()
	if err := p.Await(timeout, "listens", func() error {
		conn, err := net.Dial("unix", s.Path("admin.sock"))
		if err == nil {
			conn.Close()
		}
		return err
	}); err != nil {
		s.Log(err)
		return nil
	}
	process.Poll(5*time.Second, func() (bool, error) { // a cluster that has not joined is never ready
		_, err := process.HTTPGet(http.DefaultClient, "http://"+s.metrics["server"]+"/readyz")
		return s.metrics["server"] == "", err
	})
	features := s.read("server.yaml") + strings.Join(s.glob("*"), " ")
	answers := map[string]string{}
	for feature, commands := range questions {
		for _, command := range commands {
			if strings.Contains(features, feature) {
				out, _ := s.try(command + c) // findings change the exit code
				answers[command] = abridged(out)
			}
		}
	}
	return answers
}

// abridged replaces a long answer by its digest.
func abridged(answer string) string {
	if len(answer) < 256<<10 {
		return answer
	}
	return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(answer)))
}

// awaitAnswers waits until a running server gives the recorded answers to these commands, as far as the release had them.
func (f fixture) awaitAnswers(config string, commands ...string) {
	f.Helper()
	for _, command := range commands {
		if want := f.answers["server"][command]; want != "" {
			f.eventually(command+" has the recorded values", func() (string, error) {
				got, _ := f.try(command + config)
				return "", compareAnswers(got, want)
			})
		}
	}
}

// allQuestions returns each command of questions once.
func allQuestions() []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Values(questions))...))))
}

// compareAnswers returns an error unless got has every lasting value of want.
func compareAnswers(got, want string) error {
	if abridged(got) == want {
		return nil
	}
	gotValues, gotErr := jsonValues(got)
	wantValues, wantErr := jsonValues(want)
	if errors.Join(gotErr, wantErr) != nil {
		return fmt.Errorf("got\n%.2000s\nwant\n%.2000s", got, want)
	}
	return holds("", gotValues, wantValues, passing)
}

// jsonValues decodes a sequence of JSON values.
func jsonValues(text string) (values []any, err error) {
	for decoder := json.NewDecoder(strings.NewReader(text)); ; {
		var value any
		if err := decoder.Decode(&value); err == io.EOF {
			return values, nil
		} else if err != nil {
			return nil, err
		}
		values = append(values, value)
	}
}

// passing matches the paths of the values that describe a moment, a process or a forecast, instead of stored data.
var passing = regexp.MustCompile(`^\.(` + strings.Join([]string{
	`time|version|generation|agents|acknowledged|notEnforcing|consumers|lagging|unknown|problems|earlierClients`,
	`clusters\.(lastContact|state|version)`,
	`machines\.(lastSeen|release)`, // see fixture.contacts
	`policies\.(agents|attached|warnings)`,
	`replicas\.(acknowledged|documentFormat|drives|logEntries|release|seen)`,
	`rotation\.(gates|waits|expectedEnd|latestEnd|phaseEstimateSeconds)`,
}, "|") + `)$`)

// holds returns an error unless got has each value of want, apart from those whose path is ignored. It may have more
// keys and more elements, in any order.
func holds(path string, got, want any, ignored *regexp.Regexp) error {
	if ignored != nil && ignored.MatchString(path) {
		return nil
	}
	var errs []error
	switch want := want.(type) {
	case map[string]any:
		if ignored == passing && isExpiredSVID(want) {
			return nil
		}
		got, _ := got.(map[string]any)
		for key, value := range want {
			errs = append(errs, holds(path+"."+key, got[key], value, ignored))
		}
	case []any:
		got, _ := got.([]any)
		for i, value := range want {
			var inPlace any
			if i < len(got) {
				inPlace = got[i]
			}
			err := holds(path, inPlace, value, ignored)
			if err != nil && !slices.ContainsFunc(got, func(x any) bool { return holds(path, x, value, ignored) == nil }) {
				errs = append(errs, err)
			}
		}
	default:
		if got != want {
			return fmt.Errorf("%s is %v, want %v", path, got, want)
		}
	}
	return errors.Join(errs...)
}

// isExpiredSVID reports whether a recorded entry of `svid list` has expired by the fixture's clock, so that the command
// must omit it. Some fixtures were recorded seconds before that.
func isExpiredSVID(entry map[string]any) bool {
	text, _ := entry["notAfter"].(string)
	notAfter, err := time.Parse(time.RFC3339, text)
	return entry["via"] != nil && err == nil && !time.Now().Before(notAfter)
}
