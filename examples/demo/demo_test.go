package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

func runWith(t *testing.T, manifests, keys string) (output string, err error) {
	t.Parallel()
	o := options{envoy: process.Tool(t, "envoy"), chancery: testenv.Binary(t), manifests: manifests, keys: keys}
	var out strings.Builder
	err = run(t.Context(), o, &out)
	t.Log(out.String())
	return out.String(), err
}

// TestDemo is what `make test` shows of the binary. Its output must have the lines of the README's excerpt.
func TestDemo(t *testing.T) {
	output, err := runWith(t, shopManifests, "")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := find(output, `\n0 of [1-9]\d+ honest requests failed.\n$`); err != nil {
		t.Error(err)
	}
	excerpt := match(string(must(os.ReadFile("../../README.md"))), "(?s)```text\n(.*?)0 of ")
	for line := range strings.Lines(strings.ReplaceAll(excerpt, "...\n", "")) {
		_, rest, found := strings.Cut(output, line)
		if !found {
			t.Fatalf("the README shows %q, which the demo does not print there", line)
		}
		output = rest
	}
}

func TestDemoWithP384(t *testing.T) {
	if !process.Full() {
		t.Skip("runs the whole demo twice more; set CHANCERY_FULL=1")
	}
	t.Parallel()
	for svids, keys := range map[string]string{"p384": "{svidType: p384}", "p256": "{type: p384, issuerType: p256}"} {
		t.Run(svids+" SVIDs", func(t *testing.T) {
			output, err := runWith(t, shopManifests, keys)
			if err != nil {
				t.Fatal(err)
			}
			want := `(?s)has a new ` + svids + ` key\n.*\n0 of [1-9]\d+ honest requests failed`
			if _, err := find(output, want); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestDemoFailsIfTheImpostorIsAccepted(t *testing.T) {
	manifests := strings.Replace(shopManifests, "serviceaccounts: payments", `serviceaccounts: "payments,api"`, 1)
	_, err := runWith(t, manifests, "")
	if err == nil {
		t.Fatal("the demo passed")
	}
	if _, err := find(err.Error(), `fails secure naming" went wrong: .* saw: 200 OK`); err != nil {
		t.Fatal(err)
	}
	os.RemoveAll(match(err.Error(), `logs are in (.+)$`))
}

func TestAFailedRequestFailsTheDemo(t *testing.T) {
	var calls atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if calls.Add(1) == 2 {
			panic(http.ErrAbortHandler)
		}
		fmt.Fprint(w, "spiffe://")
	}))
	defer server.Close()
	var web traffic
	web.start(server.URL)
	process.Eventually(t, timeout, "two requests succeed", func() error { return web.reached(2) })
	var out strings.Builder
	err := web.finish(&out)
	if want := fmt.Sprintf("\n1 of %d honest requests failed.\n", calls.Load()); err == nil || out.String() != want {
		t.Errorf("got %q and the error %v, want %q and an error", &out, err, want)
	}
}

func TestAKeptDemoHasAConsoleAndCanRotate(t *testing.T) {
	if !process.Full() {
		t.Skip("runs the whole demo once more; set CHANCERY_FULL=1")
	}
	t.Parallel()
	o := options{envoy: process.Tool(t, "envoy"), chancery: testenv.Binary(t), manifests: shopManifests, keep: true}
	out := must(os.Create(filepath.Join(t.TempDir(), "output")))
	output := func() string { return string(must(os.ReadFile(out.Name()))) }
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		defer out.Close()
		if err := run(t.Context(), o, out); err != nil {
			t.Error(err)
		}
	})
	var suggested string
	process.Eventually(t, 5*time.Minute, "the demo suggests a command", func() (err error) {
		suggested, err = find(output(), `try: (.+)\n`)
		return err
	})
	browser := &http.Client{Jar: must(cookiejar.New(nil))}
	if _, err := process.HTTPGet(browser, match(output(), `console once: (.+)`)); err != nil {
		t.Error(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout) // less than the stolen SVID's lifetime
	defer cancel()
	follow := strings.Replace(suggested, "start --issuer --now", "status -w", 1)
	if out, err := exec.CommandContext(ctx, "sh", "-c", suggested+" && exec "+follow).CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", suggested, err, out)
	}
}
