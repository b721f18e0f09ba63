package world

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
)

// ProgramPort is where a Program listens.
const ProgramPort = "8443"

// Program is a TLS listener that serves its workload's SVID and requires one of its clients. It checks no CRLs.
type Program struct {
	workload *Workload
	kept     atomic.Pointer[X509View] // whose roots it uses instead of the workload's; nil while it reloads them
}

// Listen starts a program on the workload's host. It reloads its roots.
func (w *Workload) Listen() *Program {
	p := &Program{workload: w}
	l, err := w.Agent.Host.Listen("tcp", ":"+ProgramPort)
	w.Agent.world.Check(err)
	w.Agent.world.Background(func(ctx context.Context) error {
		var clients sync.WaitGroup
		defer clients.Wait()
		context.AfterFunc(ctx, func() { l.Close() })
		for {
			conn, err := l.Accept()
			if err != nil {
				return nil
			}
			clients.Go(func() { p.serve(ctx, conn) })
		}
	})
	return p
}

// Reload makes the program follow its workload's roots.
func (p *Program) Reload() { p.kept.Store(nil) }

// KeepRoots makes the program load its workload's roots for the last time. It still reloads its own certificate.
func (p *Program) KeepRoots() { p.kept.Store(p.workload.X509()) }

// LoseRoots makes the program refuse every client.
func (p *Program) LoseRoots() { p.kept.Store(new(X509View)) }

// Reloads reports whether the program follows its workload's roots.
func (p *Program) Reloads() bool { return p.kept.Load() == nil }

// Trusts returns an error unless the program accepts a client's chain.
func (p *Program) Trusts(chain []*x509.Certificate) error {
	if kept := p.kept.Load(); kept != nil {
		return kept.Trusts(chain)
	}
	return p.workload.X509().Trusts(chain)
}

func (p *Program) serve(ctx context.Context, raw net.Conn) {
	defer raw.Close()
	defer context.AfterFunc(ctx, func() { raw.Close() })()
	io.Copy(io.Discard, tls.Server(raw, &tls.Config{
		ClientAuth: tls.RequireAnyClientCert, SessionTicketsDisabled: true, GetCertificate: p.certificate,
		CurvePreferences: []tls.CurveID{tls.CurveP256},
		VerifyConnection: func(s tls.ConnectionState) error { return p.Trusts(s.PeerCertificates) },
	}))
}

func (p *Program) certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	v := p.workload.X509()
	if v == nil {
		return nil, errors.New("the workload has no SVID")
	}
	key, err := x509.ParsePKCS8PrivateKey(v.Key)
	own := &tls.Certificate{PrivateKey: key, Leaf: v.Leaf()}
	for _, c := range v.Chain {
		own.Certificate = append(own.Certificate, c.Raw)
	}
	return own, err
}
