package world

import (
	"context"
	"encoding/binary"
	"net"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// resolver returns Go's resolver, with the world's name server.
func (w *World) resolver() *net.Resolver {
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		if err := (path{&w.DNS}).pass(ctx, time.Minute); err != nil {
			return nil, err
		}
		if w.DNS.Get() == Slow {
			time.Sleep(6*time.Second - slowCall) // as if the first of two name servers were down
		}
		ours, theirs := net.Pipe()
		go w.answerQuery(ours)
		return patientConn{theirs}, nil
	}}
}

// patientConn makes a test independent of the timeout in this machine's resolv.conf.
type patientConn struct{ net.Conn }

func (patientConn) SetDeadline(time.Time) error { return nil }

// answerQuery serves one query, framed as over TCP.
func (w *World) answerQuery(conn net.Conn) {
	defer conn.Close()
	query := make([]byte, 1024)
	n, err := conn.Read(query)
	var m dnsmessage.Message
	if err != nil || n < 2 || m.Unpack(query[2:n]) != nil {
		return
	}
	m.Response = true
	m.Authoritative = true
	m.Additionals = nil
	if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
		for _, addr := range w.network.addressesOf(q.Name.String()) {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: addr.As4()},
			})
		}
	}
	if out, err := m.Pack(); err == nil {
		conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(out))), out...))
	}
}
