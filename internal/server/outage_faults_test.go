package server

import (
	"context"
	"crypto"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"google.golang.org/grpc/test/bufconn"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/parent/parenttest"
	"github.com/chancery-project/chancery/ca/store"
)

// This file has a server's dependencies in memory, each with a switch that makes it fail.

// fault is how a dependency fails.
type fault int32

const (
	working  fault = iota
	refusing       // calls fail at once
	hanging        // calls get no answer
	slow           // only for DNS: answers take longer than a call waits
)

func (f fault) String() string { return [...]string{"working", "refusing", "hanging", "slow"}[f] }

type faultSwitch struct{ fault atomic.Int32 }

func (s *faultSwitch) set(f fault) { s.fault.Store(int32(f)) }
func (s *faultSwitch) get() fault  { return fault(s.fault.Load()) }

// pass returns the error of a call. A call that hangs waits for its whole timeout, even if the dependency recovers.
func (s *faultSwitch) pass(ctx context.Context, timeout time.Duration) error {
	switch s.get() {
	case refusing:
		return errors.New("connection refused")
	case hanging:
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}

// faultyStore is a real store that all replicas share.
type faultyStore struct {
	store.Store
	faultSwitch
}

// storeTimeout is part of the contract of store.Store.
const storeTimeout = 10 * time.Second

func (s *faultyStore) do(ctx context.Context, f func() error) error {
	if err := s.pass(ctx, storeTimeout); err != nil {
		return err
	}
	return f()
}

func (s *faultyStore) Load(ctx context.Context) (data []byte, version uint64, err error) {
	err = s.do(ctx, func() (err error) { data, version, err = s.Store.Load(ctx); return })
	return data, version, err
}

func (s *faultyStore) Replace(ctx context.Context, old, next uint64, data []byte) error {
	return s.do(ctx, func() error { return s.Store.Replace(ctx, old, next, data) })
}

func (s *faultyStore) Hold(ctx context.Context, holder string, life time.Duration) (held bool, by string, err error) {
	err = s.do(ctx, func() (err error) { held, by, err = s.Store.Hold(ctx, holder, life); return })
	return held, by, err
}

func (s *faultyStore) GiveUp(ctx context.Context, holder string) error {
	return s.do(ctx, func() error { return s.Store.GiveUp(ctx, holder) })
}

func (s *faultyStore) PutNote(ctx context.Context, replica string, data []byte) error {
	return s.do(ctx, func() error { return s.Store.PutNote(ctx, replica, data) })
}

func (s *faultyStore) Notes(ctx context.Context) (all map[string][]byte, err error) {
	err = s.do(ctx, func() (err error) { all, err = s.Store.Notes(ctx); return })
	return all, err
}

func (s *faultyStore) DropNote(ctx context.Context, replica string) error {
	return s.do(ctx, func() error { return s.Store.DropNote(ctx, replica) })
}

func (s *faultyStore) Close() error { return nil }

// faultyKMS is one replica's connection to a KMS. Its timeouts are those of package kms.
type faultyKMS struct {
	keys *keys.Memory
	faultSwitch
}

func (k *faultyKMS) Generate(ctx context.Context, kt ca.KeyType) (string, error) {
	if err := k.pass(ctx, 30*time.Second); err != nil {
		return "", err
	}
	return k.keys.Generate(ctx, kt)
}

func (k *faultyKMS) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	if err := k.pass(ctx, 30*time.Second); err != nil {
		return nil, err
	}
	key, err := k.keys.Open(ctx, ref)
	return kmsSigner{key, k}, err
}

func (k *faultyKMS) Delete(ctx context.Context, ref string) error {
	if err := k.pass(ctx, 30*time.Second); err != nil {
		return err
	}
	return k.keys.Delete(ctx, ref)
}

func (k *faultyKMS) Close() error { return nil }

type kmsSigner struct {
	crypto.Signer
	kms *faultyKMS
}

func (s kmsSigner) Sign(r io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	if err := s.kms.pass(context.Background(), 15*time.Second); err != nil {
		return nil, err
	}
	return s.Signer.Sign(r, digest, opts)
}

// faultyParent is a parent CA.
type faultyParent struct {
	root     *parenttest.CA
	lifetime time.Duration
	faultSwitch
}

func (p *faultyParent) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	if err := p.pass(ctx, time.Hour); err != nil {
		return nil, err
	}
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	template := parenttest.Template("", p.lifetime)
	template.RawSubject, template.URIs = csr.RawSubject, csr.URIs
	template.MaxPathLen, template.MaxPathLenZero = 0, true
	cert, err := p.root.Sign(template, csr.PublicKey)
	return []*x509.Certificate{cert}, err
}

// faultyNetwork connects agents to servers. While it hangs it drops all packets.
type faultyNetwork struct {
	listeners sync.Map // by address
	faultSwitch
}

func (n *faultyNetwork) listen(address string) net.Listener {
	l := bufconn.Listen(64 << 10)
	n.listeners.Store(address, l)
	return l
}

func (n *faultyNetwork) dial(ctx context.Context, address string) (net.Conn, error) {
	if err := n.pass(ctx, time.Hour); err != nil {
		return nil, err
	}
	l, ok := n.listeners.Load(address)
	if !ok {
		return nil, errors.New("connection refused")
	}
	conn, err := l.(*bufconn.Listener).DialContext(ctx)
	if err != nil {
		return nil, err
	}
	return &lossyConn{Conn: conn, network: n, closed: make(chan struct{})}, nil
}

// lossyConn stays silent once it has lost a packet, and never reports that its peer is gone.
type lossyConn struct {
	net.Conn
	network *faultyNetwork
	lost    atomic.Bool
	closing sync.Once
	closed  chan struct{}
}

func (c *lossyConn) drops() bool {
	if c.network.get() == hanging {
		c.lost.Store(true)
	}
	return c.lost.Load()
}

func (c *lossyConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.drops() {
		<-c.closed
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *lossyConn) Write(p []byte) (int, error) {
	if c.drops() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (c *lossyConn) Close() error {
	c.closing.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// faultyDNS is a name server for Go's resolver. It gives every name the same addresses.
type faultyDNS struct {
	addresses atomic.Pointer[[]netip.Addr]
	faultSwitch
}

func (d *faultyDNS) resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		if err := d.pass(ctx, time.Minute); err != nil {
			return nil, err
		}
		if d.get() == slow {
			time.Sleep(6 * time.Second) // as if the first of two name servers were down
		}
		ours, theirs := net.Pipe()
		go d.answer(ours)
		return patientConn{theirs}, nil
	}}
}

// patientConn makes the test independent of the timeout in this machine's resolv.conf.
type patientConn struct{ net.Conn }

func (patientConn) SetDeadline(time.Time) error { return nil }

// answer serves one query, framed as over TCP.
func (d *faultyDNS) answer(conn net.Conn) {
	defer conn.Close()
	query := make([]byte, 1024)
	n, err := conn.Read(query)
	var m dnsmessage.Message
	if err != nil || n < 2 || m.Unpack(query[2:n]) != nil {
		return
	}
	m.Response, m.Authoritative, m.Additionals = true, true, nil
	if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
		for _, a := range *d.addresses.Load() {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: a.As4()},
			})
		}
	}
	out := must(m.Pack())
	conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(out))), out...))
}
