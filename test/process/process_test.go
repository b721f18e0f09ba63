package process

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"
)

// The system does not assign the port to another socket, and its user can listen, stop and listen again.
func TestFreePortStaysFree(t *testing.T) {
	seen := map[int]bool{}
	for range 500 { // of ports that were let go, a dozen would come twice
		port, err := FreePort()
		if err != nil || seen[port] {
			t.Fatalf("port %d, given before: %t, %v", port, seen[port], err)
		}
		seen[port] = true
		addr := fmt.Sprint("127.0.0.1:", port)
		for range 2 {
			if _, err := net.Dial("tcp", addr); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Fatalf("where nobody listens: %v", err)
			}
			l, err := net.Listen("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}
			l.Close()
		}
	}
}
