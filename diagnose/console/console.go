package console

import (
	"context"
	"errors"
	"fmt"
	"html/template"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/internal/limits"
)

// pageTimeout bounds the calls for one page.
const pageTimeout = 10 * time.Second

// securityHeaders are set on every response. Nothing may be inline, or come from another origin.
var securityHeaders = map[string]string{
	"Content-Security-Policy": "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; " +
		"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
	"Cache-Control":                "no-store",
	"Cross-Origin-Opener-Policy":   "same-origin",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Referrer-Policy":              "no-referrer",
	"X-Content-Type-Options":       "nosniff",
}

// Config configures a Console.
type Config struct {
	// Admin is the server's admin address.
	Admin string
	// Port is the port on 127.0.0.1; 0 picks a free one.
	Port uint16
	// Announce shows a sign-in URL to the user. It is called when a browser needs a URL and the previous one has been
	// used or has expired.
	Announce func(url string)
	// Extensions add pages, and Checks add checks to the page Diagnosis.
	Extensions []Extension
	Checks     []why.Extension
}

// Console is a web console for one user.
type Console struct {
	listener  net.Listener
	port      string
	session   *session
	servers   *servers
	injection *injectionProbe
	mux       *http.ServeMux
	pages     []Page
	templates *template.Template
}

// Listen opens the console's port.
func Listen(c Config) (*Console, error) {
	templates, err := parseTemplates(c.Extensions)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(int(c.Port))))
	if err != nil {
		return nil, fmt.Errorf("opening the console's port: %w", err)
	}
	port := strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	x := &Console{listener: l, port: port, session: newSession(port, c.Announce, templates),
		servers: &servers{address: c.Admin}, mux: http.NewServeMux(), pages: caPages(c.Checks), templates: templates}
	x.injection = &injectionProbe{probe: func(ctx context.Context) error {
		return portforward.ProbeInjection(ctx, c.Admin)
	}}
	for _, extension := range c.Extensions {
		x.pages = append(x.pages, extension.Pages...)
	}
	x.mux.HandleFunc("/login", x.session.login)
	x.mux.HandleFunc("/assets/{name}", serveAssets(c.Extensions))
	x.mux.Handle("/favicon.ico", http.NotFoundHandler())
	x.mux.HandleFunc("/", x.servePage)
	return x, nil
}

// URL returns a URL that signs one browser in.
func (c *Console) URL() string {
	url, _ := c.session.url()
	return url
}

const maxConnections = 256

// Serve serves the console until ctx is canceled.
func (c *Console) Serve(ctx context.Context) error {
	defer c.servers.close()
	s := &http.Server{Handler: c, ReadHeaderTimeout: pageTimeout, IdleTimeout: time.Minute, MaxHeaderBytes: 64 << 10,
		BaseContext: func(net.Listener) context.Context { return ctx }}
	defer context.AfterFunc(ctx, func() { s.Close() })()
	if err := s.Serve(limits.Listener(c.listener, maxConnections)); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serving the console: %w", err)
	}
	return nil
}

// ServeHTTP sets the security headers and serves a request. It refuses any other host than the console's own, and any
// other method than GET.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for name, value := range securityHeaders {
		w.Header().Set(name, value)
	}
	switch {
	case !c.isOwnHost(r.Host): // DNS rebinding
		http.Error(w, "The console answers only at 127.0.0.1:"+c.port+".", http.StatusMisdirectedRequest)
	case r.Method != http.MethodGet:
		w.Header().Set("Allow", http.MethodGet)
		http.Error(w, "The console is read-only.", http.StatusMethodNotAllowed)
	default:
		c.mux.ServeHTTP(w, r)
	}
}

// isOwnHost reports whether a Host header names the loopback address and the console's port.
func (c *Console) isOwnHost(header string) bool {
	host, port, err := net.SplitHostPort(header)
	if err != nil {
		host = header
		port = "80"
	}
	return port == c.port && (host == "127.0.0.1" || host == "localhost")
}
