package meshagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

func TestOf(t *testing.T) {
	for _, c := range []struct{ id, host, want string }{
		{"spiffe://td/ns/foo/sa/web", "web-1", "foo/web-1 web"},
		{"spiffe://td/ns/foo/sa/web", "", "foo/sa/web web"},
		{"spiffe://td/ns/foo/sa/web", "no name", "foo/sa/web web"},
		{"spiffe://td/ns/foo/sa/web", strings.Repeat("h", 300), "foo/sa/web web"},
		{"spiffe://td/other", "web-1", "must be /ns/NAMESPACE/sa/ACCOUNT"},
		{"spiffe://td/ns/foo/sa/web/more", "web-1", "must be /ns/NAMESPACE/sa/ACCOUNT"},
	} {
		id, err := trust.ParseID(c.id)
		if err != nil {
			t.Fatal(err)
		}
		w, err := WorkloadOf(id, c.host)
		got := w.String() + " " + w.ServiceAccount
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s at %.20q: got %s, want %s", c.id, c.host, got, c.want)
		}
	}
}

// Labels are read as the kubelet writes them.
func TestParse(t *testing.T) {
	long := strings.Repeat("x", maxValue+1)
	var many strings.Builder
	for i := range maxLabels + 1 {
		fmt.Fprintf(&many, "k%d=\"v\"\n", i)
	}
	for _, c := range []struct{ text, want string }{
		{"", "map[]"},
		{"app=\"web\"\napp.kubernetes.io/name=\"a b\"\nempty=\"\"", "map[app:web app.kubernetes.io/name:a b empty:]"},
		{"a=\"quoted \\\" and \\n\"\n", "map[a:quoted \" and \n]"},
		{"\ufeffa=\"b\"\r\n\r\nc=\"d\"\r\n", "map[a:b c:d]"},
		{"a=b\n", "line 1"},
		{"a=\"b\"\nno\n", "line 2"},
		{"a=`b`\n", "line 1"},
		{"a='b'\n", "line 1"},
		{"a=\"b\n", "line 1"},
		{"a=\"b\"\na=\"c\"", "twice"},
		{"=\"v\"", "key of 0 bytes"},
		{"a=\"" + long + "\"", "value of 64"},
		{"a=\"\\xff\"", "UTF-8"},
		{many.String(), "65 labels"},
	} {
		labels, err := ParseLabels([]byte(c.text))
		got := fmt.Sprint(labels)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%.60q: got %s, want %s", c.text, got, c.want)
		}
	}
}

// Each change of the file is reported once. While the file is unreadable, the last labels stay in effect.
func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "labels")
		write := func(text string) {
			t.Helper()
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("app=\"web\"\n")
		first, err := ReadLabels(file)
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		var told []string
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() {
			ended <- pollLabels(file, first, slog.New(slog.NewTextHandler(&log, nil)),
				func(l map[string]string) { told = append(told, fmt.Sprint(l)) }).Run(ctx)
		}()
		time.Sleep(labelsPollInterval / 2)
		for _, text := range []string{"app=\"web\"\n", "app=\"api\"\n", "nonsense", "nonsense", "", "app=\"api\"\n"} {
			write(text)
			time.Sleep(2 * labelsPollInterval)
		}
		write("")
		time.Sleep(labelsPollInterval) // read once only
		write("app=\"api\"\n")
		time.Sleep(2 * labelsPollInterval)
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * labelsPollInterval)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		got := strings.Join(told, " ")
		want := "map[app:api] map[] map[app:api]"
		if got != want {
			t.Errorf("told is %s, want %s", got, want)
		}
		if n := strings.Count(log.String(), "cannot read the workload"); n != 2 {
			t.Errorf("it is said %d times that it cannot be read: %s", n, &log)
		}
	})
	file := filepath.Join(t.TempDir(), "large")
	if err := os.WriteFile(file, make([]byte, maxLabelsFile+1), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := ReadLabels(file); err == nil || !strings.Contains(err.Error(), "larger") {
		t.Errorf("a large file gives %v", err)
	}
}

func TestGateway(t *testing.T) {
	for _, c := range []struct {
		g    policy.Gateway
		want string
	}{
		{policy.Gateway{}, "name is missing"},
		{policy.Gateway{Name: "gw", Services: []policy.TargetRef{{Kind: "Service", Name: "web"}}}, "waypoint"},
		{policy.Gateway{Name: "gw", Waypoint: true, Services: []policy.TargetRef{{Kind: "Service"}}}, "services[0]"},
	} {
		if _, err := GatewayOf(c.g); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v gives %v, want %s", c.g, err, c.want)
		}
	}
	if g, err := GatewayOf(policy.Gateway{Name: "gw", Waypoint: true, Services: []policy.TargetRef{{Kind: "Service", Name: "web"}}}); err != nil || g.Services[0].Name != "web" {
		t.Errorf("a waypoint is %+v, %v", g, err)
	}
}

// Any file content is either rejected or yields labels that servers accept.
func FuzzParse(f *testing.F) {
	f.Add([]byte("app=\"web\"\n"))
	f.Add([]byte("a=\"\\u00e4\"\n=\"\"\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		labels, err := ParseLabels(data)
		if err != nil {
			return
		}
		var text strings.Builder
		text.WriteString("\n") // a key may start like a byte order mark
		for k, v := range labels {
			fmt.Fprintf(&text, "%s=%q\n", k, v)
		}
		if again, err := ParseLabels([]byte(text.String())); err != nil || !maps.Equal(labels, again) {
			t.Errorf("%q is read as %v, and written again as %v, %v", data, labels, again, err)
		}
	})
}

func TestUnreadableLabelsAreAFallback(t *testing.T) {
	p := newSidecarPolicies(nil, rulesWeb, "", "labels", slog.New(slog.DiscardHandler))
	if got := p.notices(); got != nil {
		t.Errorf("at first: %q", got)
	}
	p.labels.Failure.Record(t.Context(), errors.New("no file"))
	if got := p.notices(); len(got) != 1 || got[0] != "fallback: policies use the labels last read: no file" {
		t.Errorf("got %q", got)
	}
}
