package applications

import (
	"fmt"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

const (
	quorumExcluded   = 2889
	electionExcluded = 3889
	zookeeperClient  = "python3 $TESTDATA/zookeeper_client.py "

	// failover is less than the initLimit of ZooKeeper's sample config, for which a new leader waits for its followers.
	failover = 15 * time.Second
)

// ensemble is the running servers of ZooKeeper, by their pods.
type ensemble map[*pod]*process.Process

// zookeeper has three servers, first with the default settings and then with the remedies. Each time, the leader dies.
func zookeeper(r *run) {
	servers := startEnsemble(r, 2888, 3888, "")
	r.differs(sharedAddress, "40 sessions from each of two pods", openSessions(r), "all all", "all some")
	if r.proxies {
		// A follower that connects before the new leader listens does not try again, and the leader waits out its
		// initLimit. That is a race, which can repeat any number of times.
		servers.killLeader(r)
		err := process.Poll(failover, func() (bool, error) { return false, servers.recovered(r) })
		r.Logf("a failover within %v [%s]: %t", failover, noFallback, err == nil)
	} else {
		servers.failOver(r)
	}
	for _, server := range servers {
		server.Kill()
	}

	servers = startEnsemble(r, quorumExcluded, electionExcluded, "maxClientCnxns=0\n")
	r.expect("with maxClientCnxns=0", openSessions(r), "all all")
	servers.failOver(r)
}

func startEnsemble(r *run, quorumPort, electionPort int, settings string) ensemble {
	pods := []*pod{r.a, r.b, r.c}
	settings += "tickTime=2000\ninitLimit=10\nsyncLimit=5\nclientPort=2181\nadmin.enableServer=false\nforceSync=no\n"
	for i, p := range pods {
		settings += fmt.Sprintf("server.%d=%s:%d:%d\n", i+1, p.name, quorumPort, electionPort)
	}
	servers := ensemble{}
	for i, p := range pods {
		data := fmt.Sprint(p.name, "-", quorumPort)
		r.must(p, fmt.Sprintf("mkdir %s; echo %d >%[1]s/myid", data, i+1))
		r.file(data+".cfg", settings+"dataDir=$DIR/"+data)
		servers[p] = r.serve(p, "zookeeper", "zookeeper $PWD/"+data+".cfg", 2181, electionPort)
	}
	r.await("the ensemble", func() string { return servers.modes(r) }, "follower follower leader")
	return servers
}

func mode(r *run, p *pod) string {
	return r.sh(r.client, "echo srvr | nc.openbsd -w 5 "+p.name+" 2181 | sed -n 's/^Mode: //p'")
}

// modes returns the mode of each server, with leaders last.
func (e ensemble) modes(r *run) (all string) {
	for p := range e {
		if m := mode(r, p); m == "leader" {
			all += " " + m
		} else {
			all = " " + m + all
		}
	}
	return strings.TrimSpace(all)
}

func (e ensemble) killLeader(r *run) {
	r.expect("a write", r.sh(r.client, zookeeperClient+"increment a,b,c"), "1")
	for p, server := range e {
		if mode(r, p) == "leader" {
			server.Kill()
			delete(e, p)
			return
		}
	}
	r.Fatal("no server is the leader")
}

func (e ensemble) recovered(r *run) error {
	if modes := e.modes(r); modes != "follower leader" {
		return fmt.Errorf("the servers' modes are %q", modes)
	}
	return nil
}

func (e ensemble) failOver(r *run) {
	e.killLeader(r)
	process.Within(r, failover, "the ensemble has a new leader", func() error { return e.recovered(r) })
	r.expect("a write after the failover", r.sh(r.client, zookeeperClient+"increment a,b,c"), "2")
}

// openSessions returns whether each of two pods gets all or some of its sessions with the server in a.
func openSessions(r *run) string {
	var counts []string
	for _, p := range []*pod{r.client, r.c} {
		client := r.start(p, "sessions", zookeeperClient+"hold a")
		defer client.Kill()
		client.WaitLog(r, process.Timeout, " sessions")
		counts = append(counts, strings.Fields(client.Log())[0])
	}
	return strings.Join(counts, " ")
}
