package capture

import (
	"errors"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

func TestRetransmissionsAreLimitedUnlessThePodChose(t *testing.T) {
	testenv.NeedPrivileges(t)
	runtime.LockOSThread() // never unlocked, so the thread and its namespace end with the test
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	const retriesSysctl = sysctlDir + "tcp_retries2"
	for before, want := range map[string]string{"15": "6", "20": "20", "5": "5"} {
		if err := os.WriteFile(retriesSysctl, []byte(before), 0); err != nil {
			t.Fatal(err)
		}
		tuneTCP(false)
		if got, err := os.ReadFile(retriesSysctl); err != nil || strings.TrimSpace(string(got)) != want {
			t.Errorf("from %s: got %s, %v; want %s", before, got, err, want)
		}
	}
}

func TestUnacknowledgedDataEndsAConnectionWithoutMaxRTO(t *testing.T) {
	if !process.Full() {
		t.Skip("takes half a minute; set CHANCERY_FULL=1")
	}
	pod := newNamespace(t)
	var conn net.Conn
	pod.do(func() error {
		tuneTCP(false)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err == nil {
			t.Cleanup(func() { l.Close() })
			conn, err = net.Dial("tcp", l.Addr().String())
		}
		return err
	})
	defer conn.Close()
	pod.ip("link set lo down")
	cut := time.Now()
	conn.SetDeadline(cut.Add(30 * time.Second))
	if _, err := conn.Write([]byte("anyone?")); err != nil {
		t.Fatal(err)
	}
	_, err := conn.Read(make([]byte, 1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the connection is still open")
	}
	t.Logf("after %v: %v", time.Since(cut).Round(time.Second), err)
}
