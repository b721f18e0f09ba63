package probe

import (
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	healthserver "google.golang.org/grpc/health"
	health "google.golang.org/grpc/health/grpc_health_v1"
)

func listen(t *testing.T) net.Listener {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func port(l net.Listener) uint16 { return uint16(l.Addr().(*net.TCPAddr).Port) }

func serveHealth(t *testing.T, options ...grpc.ServerOption) uint16 {
	l := listen(t)
	s := grpc.NewServer(options...)
	h := healthserver.NewServer()
	h.SetServingStatus("down", health.HealthCheckResponse_NOT_SERVING)
	health.RegisterHealthServer(s, h)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return port(l)
}

func application(w http.ResponseWriter, r *http.Request) {
	switch uri := r.URL.RequestURI(); {
	case r.Method != http.MethodGet || r.Header.Get("X-Caller") != "":
		w.WriteHeader(http.StatusBadRequest)
	case uri == "/up?a=b", uri == "/host" && r.Host == "web", uri == "/h2" && r.ProtoMajor == 2:
		io.WriteString(w, "private")
	case uri == "/moved":
		http.Redirect(w, r, "/down", http.StatusFound)
	case uri == "/away":
		http.Redirect(w, r, "http://localhost:"+r.Header.Get("X-Port")+"/down", http.StatusFound)
	default:
		http.Error(w, "private", http.StatusInternalServerError)
	}
}

func TestProbes(t *testing.T) {
	plain := httptest.NewUnstartedServer(http.HandlerFunc(application))
	plain.Config.Protocols = new(http.Protocols)
	plain.Config.Protocols.SetHTTP1(true)
	plain.Config.Protocols.SetUnencryptedHTTP2(true)
	plain.Start()
	defer plain.Close()
	secure := httptest.NewTLSServer(http.HandlerFunc(application))
	defer secure.Close()
	web := port(plain.Listener)
	rpc := serveHealth(t)
	closed := listen(t)
	secureRPC := serveHealth(t, grpc.Creds(credentials.NewServerTLSFromCert(&secure.TLS.Certificates[0])))
	l := listen(t)
	closed.Close()
	ownPort := http.Header{"X-Port": {fmt.Sprint(web)}}
	targets := Targets{
		"/200/tcp":          {Protocol: "tcp", Port: web},
		"/503/tcp":          {Protocol: "tcp", Port: port(closed)},
		"/200/http":         {Protocol: "http", Port: web, Path: "up?a=b"},
		"/200/host":         {Protocol: "http", Port: web, Path: "/host", Header: http.Header{"Host": {"web"}}},
		"/503/http":         {Protocol: "http", Port: web, Path: "/down"},
		"/503/redirect":     {Protocol: "http", Port: web, Path: "/moved"},
		"/200/other-host":   {Protocol: "http", Port: web, Path: "/away", Header: ownPort},
		"/200/h2c":          {Protocol: "h2c", Port: web, Path: "/h2"},
		"/200/https":        {Protocol: "https", Port: port(secure.Listener), Path: "/up?a=b"},
		"/200/grpc":         {Protocol: "grpc", Port: rpc},
		"/200/grpcs":        {Protocol: "grpcs", Port: secureRPC},
		"/503/not-serving":  {Protocol: "grpc", Port: rpc, Service: "down"},
		"/503/grpc-refused": {Protocol: "grpc", Port: port(closed)},
	}
	go Serve(t.Context(), l, netip.MustParseAddr("127.0.0.1"), targets, slog.New(slog.DiscardHandler))
	call := func(path string) string {
		// The application rejects this method, query and header if they reach it.
		r, _ := http.NewRequest(http.MethodDelete, "http://"+l.Addr().String()+path+"?c=d", nil)
		r.Header.Set("X-Caller", "1")
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body)
		return fmt.Sprint(resp.StatusCode, string(body))
	}
	for path := range targets {
		if got := call(path); got != path[1:4] {
			t.Errorf("%s: got %q", path, got)
		}
	}
	if got := call("/up"); got[:3] != "404" {
		t.Errorf("the application's own path: got %q", got)
	}
}
