package main

import (
	"io"
	"net"
	"sync"

	"github.com/chancery-project/chancery/test/bench/parts"
)

// balancer passes each connection to the next server, like a Kubernetes Service.
type balancer struct {
	listener net.Listener
	open     sync.Map // the clients' connections, as keys
}

func startBalancer(servers []string) *balancer {
	b := &balancer{listener: parts.Must(net.Listen("tcp", "127.0.0.1:0"))}
	go func() {
		for i := 0; ; i++ {
			client, err := b.listener.Accept()
			if err != nil {
				return
			}
			b.open.Store(client, nil)
			go b.forward(client, servers[i%len(servers)])
		}
	}()
	return b
}

func (b *balancer) forward(client net.Conn, addr string) {
	defer b.open.Delete(client)
	defer client.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(server, client)
		server.Close()
	}()
	_, _ = io.Copy(client, server)
}

// cut closes all connections.
func (b *balancer) cut() {
	for client := range b.open.Range {
		client.(net.Conn).Close()
	}
}

func (b *balancer) stop() {
	b.listener.Close()
	b.cut()
}
