// Command app has the callers and the idle pods of TestRestarts. A caller gets its SVID from the Workload API, makes a
// handshake for each request, and appends each result to /results/NAME.
//
//	app call NAME URL    expects the answer "hello"
//	app etcd NAME URL    writes a key, and reads it back
//	app idle NAME        appends each signal to /results/signals, and is ready unless it finds /results/NAME.broken
package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
)

func main() {
	name := os.Args[2]
	if os.Args[1] == "idle" {
		idle(name)
		return
	}
	source, err := workloadapi.NewX509Source(context.Background(),
		workloadapi.WithClientOptions(workloadapi.WithAddr("unix:///run/chancery/agent.sock")))
	if err != nil {
		log.Fatal(err)
	}
	c := caller{url: os.Args[3], Client: &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		TLSClientConfig: tlsconfig.MTLSClientConfig(source, source, tlsconfig.AuthorizeAny()), DisableKeepAlives: true,
	}}}
	for range time.Tick(500 * time.Millisecond) {
		if os.Args[1] == "etcd" {
			err = c.writeAndRead()
		} else {
			err = c.post("", "", "hello")
		}
		if err != nil {
			record(name, fmt.Sprintf("%s lost: %q", now(), err))
		} else {
			record(name, "ok")
		}
	}
}

func now() string { return time.Now().UTC().Format(time.RFC3339Nano) }

func record(name, line string) {
	out, err := os.OpenFile("/results/"+name, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	defer out.Close()
	fmt.Fprintln(out, line)
}

type caller struct {
	*http.Client
	url  string
	term string // of etcd's leader, in the last answer that had one
}

var raftTerm = regexp.MustCompile(`"raft_term":"\d+"`)

// post returns an error unless the answer contains want.
func (c *caller) post(path, body, want string) error {
	resp, err := c.Post(c.url+path, "", strings.NewReader(body)) // net/http retries only idempotent requests
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK || !strings.Contains(string(answer), want) {
		return fmt.Errorf("%s, body %s, %v", resp.Status, answer, err)
	}
	c.term = string(raftTerm.Find(answer))
	return nil
}

func (c *caller) writeAndRead() error {
	value := `"value":"` + base64.StdEncoding.EncodeToString([]byte(now())) + `"`
	if err := c.askEtcd("/v3/kv/put", `{"key":"a2V5",`+value+`}`, "revision"); err != nil {
		return err
	}
	return c.askEtcd("/v3/kv/range", `{"key":"a2V5"}`, value)
}

// droppedByRaft matches etcd's own answers to a request that arrives while its leader hands over.
var droppedByRaft = regexp.MustCompile(`etcdserver: (leader changed|request timed out)|raft proposal dropped`)

// askEtcd repeats a request once if etcd dropped it for a change of its leader, as it may at any graceful stop. Those
// are in /results/handovers. A failed connection or handshake is never repeated.
func (c *caller) askEtcd(path, body, want string) error {
	before := c.term
	err := c.post(path, body, want)
	if err != nil && droppedByRaft.MatchString(err.Error()) {
		time.Sleep(500 * time.Millisecond)
		if c.post(path, body, want) == nil && c.term != before {
			record("handovers", fmt.Sprintf("%s %q", now(), err))
			return nil
		}
	}
	return err
}

func idle(name string) {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals)
	go func() {
		for {
			if _, err := os.Stat("/results/" + name + ".broken"); err != nil {
				log.Fatal(http.ListenAndServe(":8080", nil))
			}
			time.Sleep(time.Second)
		}
	}()
	for s := range signals {
		if s != syscall.SIGURG { // with which Go preempts its goroutines
			record("signals", name+" "+s.String())
		}
		if s == syscall.SIGTERM {
			return
		}
	}
}
