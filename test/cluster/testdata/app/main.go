// Command app is an application that knows nothing of the mesh.
//
//	app serve          answers HTTP on port 8080, and gRPC health checks on port 9090
//	app first URL      sends one request, prints the time of its answer in nanoseconds, and then serves
//	app call URL FILE  sends requests without retries, and appends each result to a file
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	switch os.Args[1] {
	case "serve":
		serve(ctx)
	case "first":
		if err := post(http.DefaultClient, os.Args[2]); err != nil {
			log.Fatal(err)
		}
		fmt.Println(time.Now().UnixNano())
		serve(ctx)
	default:
		call(ctx, os.Args[2], os.Args[3])
	}
}

func serve(ctx context.Context) {
	l, err := net.Listen("tcp", ":9090")
	if err != nil {
		log.Fatal(err)
	}
	s := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(s, health.NewServer())
	go s.Serve(l)
	go func() {
		log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if ctx.Err() != nil {
				w.Header().Set("Connection", "close")
			}
			if r.URL.Path == "/healthz" {
				log.Print("probed")
			}
			io.WriteString(w, "hello")
		})))
	}()
	<-ctx.Done()
	time.Sleep(5 * time.Second) // as in any cluster, clients learn only now that the endpoint is terminating
}

// call alternates between new connections and one that it keeps open.
func call(ctx context.Context, url, file string) {
	out, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		log.Fatal(err)
	}
	transports := []*http.Transport{{DisableKeepAlives: true}, {}}
	for i, tick := 0, time.Tick(50*time.Millisecond); ctx.Err() == nil; i++ {
		client := http.Client{Transport: transports[i%2], Timeout: 30 * time.Second}
		if err := post(&client, url); err != nil {
			now := time.Now().UTC().Format(time.RFC3339Nano)
			fmt.Fprintf(out, "%s %s lost request %d: %v\n", now, os.Getenv("HOSTNAME"), i, err)
		} else {
			fmt.Fprintln(out, "ok")
		}
		<-tick
	}
}

func post(client *http.Client, url string) error {
	resp, err := client.Post(url, "", nil) // net/http retries only idempotent requests
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "hello" {
		return fmt.Errorf("POST %s: %s, body %q, headers %v, %v", url, resp.Status, body, resp.Header, err)
	}
	return nil
}
