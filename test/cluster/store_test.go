package cluster

import (
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store/kubestore"
)

// snapshotEtcd copies etcd's data. rollBack restores that copy as Kubernetes advises: with a revision above the lost
// ones, which is marked as compacted, so that no watch misses the change.
func (n *node) snapshotEtcd() (rollBack func()) {
	const etcd = `call() { busybox wget -qO- --post-data "$2" "http://127.0.0.1:2379/v3/kv/$1"; }
		advance() { call put '{"key": "eA=="}' | jq -r .header.revision; }
		`
	n.sh(`pid=$(</run/etcd.pid); kill -STOP $pid; cp -a /run/etcd /run/snapshot; kill -CONT $pid`)
	return func() {
		start := n.stopAPIServer()
		lost := n.sh(etcd + "advance")
		n.sh(etcd + `kill -9 "$(</run/etcd.pid)"
			while advance &>/dev/null; do sleep 0.1; done
			rm -r /run/etcd; mv /run/snapshot /run/etcd
			etcd --data-dir /run/etcd &>>/var/log/node/etcd.log &
			until now=$(advance) && ((now > ` + lost + `)); do :; done 2>/dev/null
			call compaction "{\"revision\": $now}"
			kill $!; wait`)
		start()
	}
}

// changeState stores a change that no command would make.
func (n *node) changeState(change func(*document.Document, *document.DomainState, *keys.Sealer)) {
	n.Helper()
	kubeconfig := filepath.Join(n.TempDir(), "kubeconfig")
	const server = "10.200.0.1:6443"
	n.check(os.WriteFile(kubeconfig, []byte(strings.Replace(n.sh("cat $KUBECONFIG"), server,
		n.forward(server)+"\n    tls-server-name: kubernetes", 1)), 0o600))
	st, err := kubestore.Open(n.Context(), kubestore.Config{Namespace: "chancery-state", Kubeconfig: kubeconfig}, nil)
	n.check(err)
	defer st.Close()
	sealer, err := keys.ParseSealer(
		n.sh(`kubectl -n chancery get secret chancery-sealing-key -o jsonpath='{.data.state\.key}' | base64 -d`), "")
	n.check(err)
	n.check(replica.Change(n.Context(), st, sealer, func(next *document.Document) error {
		for _, state := range next.Domains {
			change(next, state, sealer)
		}
		return nil
	}))
}

// forward returns a loopback address that leads to an address in the node's network.
func (n *node) forward(address string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	n.check(err)
	n.Cleanup(func() { listener.Close() })
	relay := func(to, from net.Conn) {
		defer to.Close()
		io.Copy(to, from)
	}
	go func() {
		for {
			outer, err := listener.Accept()
			if err != nil {
				return
			}
			inner, err := n.dial(n.Context(), "tcp", address)
			if err != nil {
				outer.Close()
				continue
			}
			go relay(outer, inner)
			go relay(inner, outer)
		}
	}()
	return listener.Addr().String()
}
