package e2e

import (
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/net/proxy"
)

// These tests run where ZTUNNEL_BIN is set.

// dial connects one pod to the other, through ztunnel's mTLS.
func (a *ambient) dial() (net.Conn, error) {
	socks, err := proxy.SOCKS5("tcp", "127.0.0.1:15080", nil, a.pods[0].netns)
	if err != nil {
		return nil, err
	}
	return socks.Dial("tcp", netip.AddrPortFrom(a.pods[1].addr, 8080).String())
}

// request sends a byte on a new connection, and waits for the echo.
func (a *ambient) request() error {
	c, err := a.dial()
	if err != nil {
		return err
	}
	defer c.Close()
	return echoByte(c)
}

func echoByte(c net.Conn) error {
	c.SetDeadline(time.Now().Add(20 * time.Second))
	_, sent := c.Write([]byte{1})
	_, received := io.ReadFull(c, make([]byte, 1))
	return errors.Join(sent, received)
}

// traffic sends requests until the returned function is called, which checks that none was lost.
func (a *ambient) traffic(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	var sent int
	var lost []error
	wg.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			sent++
			if err := a.request(); err != nil {
				lost = append(lost, fmt.Errorf("%s: %w", time.Now().Format(time.StampMilli), err))
			}
		}
	})
	return func() {
		cancel()
		wg.Wait()
		if t.Logf("%d of %d requests lost", len(lost), sent); len(lost) > 0 || sent == 0 {
			t.Errorf("the first errors: %v", lost[:min(len(lost), 3)])
		}
	}
}

var ztunnelProfile = map[string]string{"defaultTTL": "20s", "maxTTL": "20s"}

func TestZtunnelRootRotation(t *testing.T) {
	a := startAmbient(t, ztunnelProfile, false)
	defer a.traffic(t)()
	MustRun(t, "rotate", "start", "--root", "-c", a.Config)
	a.awaitPhase(t, "done")
}

func TestZtunnelWithCopiedRoots(t *testing.T) {
	a := startAmbient(t, ztunnelProfile, true)
	stop := a.traffic(t)
	MustRun(t, "rotate", "start", "--root", "-c", a.Config)
	a.awaitPhase(t, "retire")
	stop()
	a.awaitPhase(t, "retire", "/sa/ztunnel", "rejects the server")
	outlive(time.Now().Add(20 * time.Second))
	a.awaitPhase(t, "retire", "/sa/ztunnel", "rejects the server")
	copyFile(t, a.Roots, a.rootsCopy)
	a.awaitPhase(t, "done")
	a.ztunnel.WaitFor(t, waitTimeout, "carries requests again", a.request)
}

func TestZtunnelPlainMigration(t *testing.T) {
	a := startAmbient(t, ztunnelProfile, false)
	defer a.traffic(t)()
	MustRun(t, "trust", "migrate", "start", "--to", "mesh.example", "-c", a.Config)
	a.awaitPhase(t, "issue", "/sa/ztunnel", "switch it to the new one")
	outlive(time.Now().Add(20 * time.Second))
	a.awaitPhase(t, "issue", "/sa/ztunnel", "switch it to the new one")
	a.switchTo(t, "mesh.example")
	a.awaitPhase(t, "done")
}

func TestZtunnelMigrationByThePlan(t *testing.T) {
	a := startAmbient(t, ztunnelProfile, false)
	defer a.traffic(t)()
	MustRun(t, "trust", "migrate", "start", "--to", "mesh.example", "--share", "0", "-c", a.Config)
	a.awaitPhase(t, "issue")
	a.switchTo(t, "mesh.example")
	MustRun(t, "trust", "migrate", "issue", "--share", "100", "-c", a.Config)
	a.awaitPhase(t, "done")
}

// With default lifetimes, so that only the CRL can stop the traffic.
func TestZtunnelEnforcesCRLs(t *testing.T) {
	a := startAmbient(t, nil, false)
	k := SharedKube(t)
	reader := k.RunPod(t, a.pods[0].Namespace, "reader", "reader", a.pods[0].Node)
	agent := StartAgent(t, a.Server, AgentConfig{Pod: reader, Token: k.BoundToken(t, reader, time.Hour, audience), TTL: time.Hour})
	publish := func(entries int) {
		Eventually(t, waitTimeout, "the CRL lists it", func() error {
			lists, err := agent.CRLs(t)
			if err != nil || len(lists) != 1 || len(lists[0].RevokedCertificateEntries) < entries {
				return fmt.Errorf("%d CRLs, error %v", len(lists), err)
			}
			writeFile(t, a.crls+".next", string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: lists[0].Raw})), 0o600)
			return nil
		})
		copyFile(t, a.crls+".next", a.crls)
	}

	publish(0)
	a.ztunnel.WaitLog(t, waitTimeout, "crl reloaded successfully")
	open, err := a.dial()
	check(t, err)
	defer open.Close()
	check(t, echoByte(open))
	MustRun(t, "revoke", a.pods[0].SPIFFEID(trustDomain), "-c", a.Config)
	publish(1)
	a.ztunnel.WaitFor(t, waitTimeout, "refuses the revoked pod", func() error {
		if a.request() == nil || !strings.Contains(strings.ToLower(a.ztunnel.Log()), "revoked") {
			return errors.New("it does not")
		}
		return nil
	})
	a.ztunnel.WaitFor(t, waitTimeout, "closes the revoked pod's open connection", func() error {
		if echoByte(open) == nil {
			return errors.New("it still carries data")
		}
		return nil
	})
}
