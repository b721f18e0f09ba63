// Command client calls the Services web and db, knows nothing of the mesh and never retries. Files in /tmp control it.
//
//	client load     sends requests and queries until /tmp/stop exists, and downloads from both once /tmp/read does
//	client session  queries on one connection until that fails
//	client calls    sends requests over an HTTP and a TCP port until /tmp/stop exists
//	client hold     takes a lock in the database, and keeps it
//	client api      connects to the Kubernetes API
package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	web    = "http://web.apps.svc.cluster.local."
	webTCP = "http://web-tcp.apps.svc.cluster.local."
	db     = "postgres://app@db.apps.svc.cluster.local./postgres?sslmode=disable&connect_timeout=60"
	// size is more than all buffers between a server and its client hold.
	size = 40_000_000
)

var ctx = context.Background()

func main() {
	var wg sync.WaitGroup
	calls := func(name, url string, keepAlive bool) {
		transport := &http.Transport{DisableKeepAlives: !keepAlive}
		wg.Go(func() { repeat(name, func() error { return post(transport, url) }) })
	}
	switch os.Args[1] {
	case "session":
		fmt.Println("the session has ended:", withDB(session))
		return
	case "hold":
		log.Fatal(withDB(hold))
	case "api":
		address := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
		_, err := tls.DialWithDialer(&net.Dialer{Timeout: 20 * time.Second}, "tcp", address,
			&tls.Config{InsecureSkipVerify: true}) // nothing is sent
		if err != nil {
			log.Fatal(err)
		}
		return
	case "calls":
		calls("TCP port", webTCP, false)
	default:
		wg.Go(func() { repeat("queries", func() error { return withDB(query) }) })
		wg.Go(func() { download("file", getFile) })
		wg.Go(func() { download("table", getTable) })
	}
	calls("new connections", web, false)
	calls("keep-alive", web, true)
	wg.Wait()
	fmt.Println("finished")
}

func session(c *pgconn.PgConn) (err error) {
	for ; err == nil; time.Sleep(200 * time.Millisecond) {
		if err = query(c); err == nil {
			fmt.Println("answered")
		}
	}
	return err
}

func hold(c *pgconn.PgConn) error {
	fmt.Println("waits for the lock")
	if err := c.Exec(ctx, "select pg_advisory_lock(1)").Close(); err != nil {
		return err
	}
	fmt.Println(time.Now().UTC().Format(time.RFC3339Nano), "has the lock")
	return c.WaitForNotification(ctx) // none is sent
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func lost(name string, err error) {
	fmt.Printf("%s lost: %s: %v\n", time.Now().UTC().Format(time.RFC3339Nano), name, err)
}

func repeat(name string, request func() error) {
	sent := 0
	for ; !exists("/tmp/stop"); time.Sleep(100 * time.Millisecond) {
		if err := request(); err != nil {
			lost(name, err)
		}
		if sent++; sent == 1 {
			fmt.Println("started:", name)
		}
	}
	fmt.Printf("%s: %d sent\n", name, sent)
}

func post(transport *http.Transport, url string) error {
	// net/http retries only idempotent requests.
	r, err := (&http.Client{Transport: transport, Timeout: time.Minute}).Post(url, "", nil)
	if err != nil {
		return err
	}
	defer r.Body.Close()
	if body, err := io.ReadAll(r.Body); err != nil || r.StatusCode != http.StatusOK {
		return fmt.Errorf("%s, body %q, %v", r.Status, body, err)
	}
	return nil
}

func withDB(use func(*pgconn.PgConn) error) error {
	c, err := pgconn.Connect(ctx, db)
	if err != nil {
		return err
	}
	defer c.Close(ctx)
	return use(c)
}

func query(c *pgconn.PgConn) error { return c.Exec(ctx, "select 1").Close() }

// slowReader stalls until /tmp/read exists, and then takes 2 MB a second. A server thus exits seconds before the end.
type slowReader struct {
	name  string
	bytes int
}

func (s *slowReader) Write(data []byte) (int, error) {
	if s.bytes == 0 {
		fmt.Println("started:", s.name)
		for !exists("/tmp/read") {
			time.Sleep(100 * time.Millisecond)
		}
	}
	s.bytes += len(data)
	time.Sleep(time.Duration(len(data)) * time.Second / 2_000_000)
	return len(data), nil
}

func download(name string, get func(io.Writer) error) {
	s := &slowReader{name: name}
	if err := get(s); err != nil || s.bytes != size {
		lost(name, fmt.Errorf("%d of %d bytes: %v", s.bytes, size, err))
	}
	fmt.Printf("downloaded: %s: %d bytes\n", name, s.bytes)
}

func getFile(out io.Writer) error {
	r, err := http.Get(web + "/file")
	if err != nil {
		return err
	}
	defer r.Body.Close()
	_, err = io.Copy(out, r.Body)
	return err
}

func getTable(out io.Writer) error {
	return withDB(func(c *pgconn.PgConn) error {
		_, err := c.CopyTo(ctx, out, "copy (select repeat('x', 39999) from generate_series(1, 1000)) to stdout")
		return err
	})
}
