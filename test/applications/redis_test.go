package applications

import (
	"fmt"

	"github.com/chancery-project/chancery/test/process"
)

const redisAsTCP = 6380

// redis has a primary in a, a replica in b, and three Sentinels, which replace the primary when it dies.
func redis(r *run) {
	const cli = "redis redis-cli -h "
	protected := r.serve(r.c, "protected", "redis redis-server --save ''", 6379)
	r.expect("protected mode", r.sh(r.client, cli+"c set key 1 2>&1 | grep -o '^DENIED'"), "DENIED")
	protected.Kill()

	const server = "redis redis-server --save '' --protected-mode no --repl-diskless-sync-delay 0"
	primary := r.serve(r.a, "primary", server, 6379)
	r.serve(r.b, "replica", server+" --replicaof "+r.a.ip+" 6379", 6379)
	r.expect("a write", r.sh(r.client, cli+"server set order 42"), "OK")
	r.await("the replica's copy", r.output(r.client, cli+"b get order"), "42")

	// Sentinel learns the replicas' addresses from the primary.
	listed := r.output(r.client, cli+"a info replication | grep -oP 'slave0:ip=\\K[^,]+'")
	r.differs(sharedAddress, "the primary lists its replica", listed(), r.b.ip, sharedIP)
	r.must(r.b, cli+"127.0.0.1 config set replica-announce-ip "+r.b.ip+"; "+cli+"127.0.0.1 client kill type master")
	r.await("with replica-announce-ip", listed, r.b.ip)

	sentinels := []*pod{r.a, r.b, r.c}
	for _, p := range sentinels {
		r.file(p.name+".conf", fmt.Sprintf(`sentinel monitor shop %s 6379 2
sentinel down-after-milliseconds shop 3000
sentinel failover-timeout shop 10000
sentinel announce-ip %s
`, r.a.ip, p.ip))
		r.serve(p, "sentinel", "redis redis-server "+p.name+".conf --sentinel", 26379)
	}
	const sentinel = " -p 26379 sentinel "
	for _, p := range sentinels {
		r.await("the replicas and peers of Sentinel "+p.name, r.output(r.client,
			cli+p.name+sentinel+"master shop | grep -A1 ^num- | xargs"), "num-slaves 1 num-other-sentinels 2")
	}
	primary.Kill()
	for _, p := range sentinels {
		r.await("the new primary, by Sentinel "+p.name,
			r.output(r.client, cli+p.name+sentinel+"get-master-addr-by-name shop | xargs"), r.b.ip+" 6379")
	}
	r.expect("a write after the failover", r.sh(r.client, cli+"b incr order"), "43")
}

// redisCluster has three nodes, which connect back to the address from which they first hear of each other.
func redisCluster(r *run) {
	const cli = "redis redis-cli "
	start := func(p *pod, name, flags string) *process.Process {
		return r.serve(p, name, "redis redis-server --save '' --protected-mode no --cluster-enabled yes "+
			"--cluster-config-file "+name+p.name+flags, 6379, 16379)
	}
	first := start(r.a, "default", "")
	second := start(r.b, "default", "")
	r.must(r.client, cli+"-h a cluster meet "+r.b.ip+" 6379")
	peer := r.sh(r.client,
		"until "+cli+`-h b cluster nodes | grep -v myself | grep -oP ' \K[0-9.]+(?=:)'; do sleep 0.1; done`)
	r.differs(sharedAddress, "the address of a node's peer", peer, r.a.ip, sharedIP)
	first.Kill()
	second.Kill()

	addresses := ""
	for _, p := range []*pod{r.a, r.b, r.c} {
		start(p, "announced", " --cluster-announce-ip "+p.ip)
		addresses += " " + p.ip + ":6379"
	}
	r.must(r.client, cli+"--cluster-yes --cluster create"+addresses)
	r.await("writes with cluster-announce-ip",
		r.output(r.client, "for key in a b c; do "+cli+"-c -h a set $key 1; done | xargs"), "OK OK OK")
}

// redisInline sends commands as lines of text, as scripts do. Redis' own clients use another encoding.
func redisInline(r *run) {
	get := func(port int) string {
		r.serve(r.a, "redis", fmt.Sprint("redis redis-server --save '' --protected-mode no --port ", port), port)
		send := fmt.Sprint(" | nc.openbsd -N server ", port)
		r.expect("SET", r.sh(r.client, "echo SET order 42"+send), "+OK")
		return r.sh(r.client, "echo GET order"+send)
	}
	r.differs(resemblesHTTP, "GET", get(6379), "$2\n42", "")
	r.expect("GET, declared as TCP", get(redisAsTCP), "$2\n42")
}
