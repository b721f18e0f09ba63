package server

import (
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// A stopping server first reports that it is not ready, keeps serving during the drain delay, then closes its listener.
func TestDrainGoesInOrder(t *testing.T) {
	srv, stop := started(t, "connections: {drainDelay: 2s}\n")
	readyz := func() string {
		resp, err := http.Get("http://" + srv.listeners.metrics.Addr().String() + "/readyz")
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err != nil {
			return err.Error()
		}
		return resp.Status + " " + string(body)
	}
	if got := readyz(); !strings.HasPrefix(got, "200") {
		t.Fatal(got)
	}
	stopped := make(chan struct{})
	go func() { defer close(stopped); stop() }()
	for !srv.readiness.grpc.Stopping() {
		time.Sleep(time.Millisecond)
	}
	if got := readyz(); !strings.HasPrefix(got, "503") || !strings.Contains(got, "the server is stopping") {
		t.Errorf("a server that stops is %s", got)
	}
	conn, err := tls.Dial("tcp", srv.listeners.issuance.Addr().String(), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err != nil {
		t.Errorf("it does not serve on: %v", err)
	} else {
		conn.Close()
	}
	<-stopped
	if _, err := net.Dial("tcp", srv.listeners.issuance.Addr().String()); err == nil {
		t.Error("it still listens")
	}
}
