package cluster

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/test/process"
)

// proxyPort is where `kubectl proxy` listens on the node.
const proxyPort = "8001"

// callers is the traffic of TestSecrets. Each caller appends a line for each request to a file in the node's /results.
type callers struct {
	names   []string
	checked map[string]int // the lines of each file that were reported
	cancels []context.CancelFunc
	running sync.WaitGroup
}

func resultsOf(n *node, name string) string {
	return fmt.Sprintf("/proc/%d/root/results/%s", n.pid, name)
}

func resultLines(n *node, name string) []string {
	data, _ := os.ReadFile(resultsOf(n, name)) // it is missing until the caller has started
	lines := strings.Split(string(data), "\n")
	return lines[:len(lines)-1]
}

// watch counts a caller's requests from the time that it works, which includes the start of its pods and Services.
func (c *callers) watch(n *node, name string) {
	n.Helper()
	n.await("tail -n 3 /results/"+name+" | xargs", "ok ok ok")
	lines := resultLines(n, name)
	lost := slices.DeleteFunc(slices.Clone(lines[c.checked[name]:]), func(line string) bool { return line == "ok" })
	n.Logf("%s works, after %d failed requests", name, len(lost))
	c.names = collect.AppendNew(c.names, name)
	c.checked[name] = len(lines)
}

// admit makes the API server call the webhook for the ConfigMaps with the label hooked=NAMESPACE, until stop.
func (c *callers) admit(n *node, namespace string) {
	n.Helper()
	name := "webhook-" + namespace
	out, err := os.Create(resultsOf(n, name))
	n.check(err)
	client := &http.Client{Transport: &http.Transport{DialContext: n.dial}, Timeout: time.Minute}
	ctx, cancel := context.WithCancel(context.Background())
	c.cancels = append(c.cancels, cancel)
	c.running.Go(func() {
		defer out.Close()
		defer client.CloseIdleConnections()
		for tick := time.Tick(200 * time.Millisecond); ctx.Err() == nil; <-tick {
			if err := createHooked(client, namespace); err != nil {
				fmt.Fprintf(out, "%s lost: %q\n", time.Now().UTC().Format(time.RFC3339Nano), err)
			} else {
				fmt.Fprintln(out, "ok")
			}
		}
	})
	c.watch(n, name)
}

// createHooked returns an error unless the webhook of a namespace has admitted a dry run.
func createHooked(client *http.Client, namespace string) error {
	resp, err := client.Post("http://127.0.0.1:"+proxyPort+"/api/v1/namespaces/default/configmaps?dryRun=All",
		"application/json", strings.NewReader(`{"metadata": {"name": "a", "labels": {"hooked": "`+namespace+`"}}}`))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusCreated || !strings.Contains(resp.Header.Get("Warning"), "."+namespace+".svc") {
		return fmt.Errorf("%s, with the warning %q: %s", resp.Status, resp.Header.Get("Warning"), body)
	}
	return nil
}

func (c *callers) stop() {
	for _, cancel := range c.cancels {
		cancel()
	}
	c.running.Wait()
}

// checkNoneLost waits for some more requests of each caller, and reports all since the last check.
func (c *callers) checkNoneLost(n *node) {
	n.Helper()
	want := map[string]int{}
	for _, name := range c.names {
		want[name] = len(resultLines(n, name)) + 5
	}
	for _, name := range c.names {
		var lines, lost []string
		process.Eventually(n, timeout, name+" sends requests", func() error {
			if lines = resultLines(n, name); len(lines) < want[name] {
				return fmt.Errorf("it has sent %d", len(lines))
			}
			return nil
		})
		for _, line := range lines[c.checked[name]:] {
			if line != "ok" {
				lost = append(lost, line)
			}
		}
		n.Logf("%s: %d of %d requests lost", name, len(lost), len(lines)-c.checked[name])
		c.checked[name] = len(lines)
		if len(lost) > 0 {
			if at, err := time.Parse(time.RFC3339Nano, strings.Fields(lost[0])[0]); err == nil {
				n.failedAt.CompareAndSwap(nil, &at)
			}
			n.Errorf("%s has lost requests, from\n%.600s\nto\n%.600s", name, lost[0], lost[len(lost)-1])
		}
	}
}
