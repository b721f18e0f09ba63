package applications

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/test/process"
)

const (
	grpcPort  = 9001
	grpcAsTCP = 9002
	grpcPeer  = "python3 $TESTDATA/grpc_peer.py "
)

// grpcRollout replaces the pod of a headless Service. Then a pod of another service account gets the old address.
func grpcRollout(r *run) {
	old := r.addPod(r, "old", "api", 21)
	r.setService(r, "api", service{"", []int{grpcPort}, []*pod{old}})
	r.startProxies(r, old)
	server := r.serve(old, "grpc", fmt.Sprint(grpcPeer+"serve old 0 ", grpcPort), grpcPort)
	// The client idle makes no call during the rollout.
	idle := grpcClient(r, "idle", "api", grpcPort, "pick_first")
	busy := []*process.Process{
		grpcClient(r, "pick_first", "api", grpcPort, "pick_first"),
		grpcClient(r, "round_robin", "api", grpcPort, "round_robin"),
	}
	for _, client := range append([]*process.Process{idle}, busy...) {
		r.await(client.Name, func() string { return client.LogTail(1) }, "old")
	}
	r.file("idle.paused", "")

	next := r.addPod(r, "new", "api", 22)
	r.startProxies(r, next)
	r.serve(next, "grpc", fmt.Sprint(grpcPeer+"serve new 0 ", grpcPort), grpcPort)
	r.setService(r, "api", service{"", []int{grpcPort}, []*pod{next}})
	r.terminate(server)
	r.deletePod(r, old)
	for _, client := range busy {
		r.await(client.Name+" after the rollout", func() string { return client.LogTail(1) }, "new")
	}

	stranger := r.addPod(r, "stranger", "stranger", 21)
	r.startProxies(r, stranger)
	r.serve(stranger, "grpc", fmt.Sprint(grpcPeer+"serve stranger 0 ", grpcPort), grpcPort)
	r.must(r.client, "rm idle.paused")
	r.await(idle.Name+" after the rollout", func() string { return idle.LogTail(1) }, "new")
	idle.Kill() // its first call may open a new connection to the old address, also in the control
	for _, client := range busy {
		client.Kill()
		r.expect("the stranger's answers to "+client.Name, fmt.Sprint(strings.Count(client.Log(), "stranger")), "0")
		r.Logf("%s lost %d calls", client.Name, strings.Count(client.Log(), failed))
	}
}

// grpcGoAway has servers that end each connection after two seconds, so that clients look for new replicas.
func grpcGoAway(r *run) {
	ports := []int{grpcPort, grpcAsTCP}
	for _, p := range []*pod{r.a, r.b} {
		r.serve(p, "grpc", fmt.Sprintf(grpcPeer+"serve %s 2000 %d %d", p.name, grpcPort, grpcAsTCP), ports...)
	}
	r.setService(r, "replicas", service{"", ports, []*pod{r.a}})
	detected := grpcClient(r, "detected", "replicas", grpcPort, "round_robin")
	defer detected.Kill()
	declared := grpcClient(r, "declared", "replicas", grpcAsTCP, "round_robin")
	defer declared.Kill()
	for _, client := range []*process.Process{detected, declared} {
		r.await(client.Name, func() string { return client.LogTail(1) }, "a")
	}

	r.setService(r, "replicas", service{"", ports, []*pod{r.a, r.b}})
	answersOfB := func(client *process.Process) int { return strings.Count(client.Log(), "b\n") }
	// That many calls take several times the age of a connection.
	r.await("the new replica gets calls on a port that is declared as TCP",
		func() string { return fmt.Sprint(answersOfB(declared) >= 20) }, "true")
	r.differs(noGoAway, "it gets calls on another port", fmt.Sprint(answersOfB(detected) > 0), "true", "false")

	if r.proxies { // kube-proxy balances connections, and the control has no stand-in for that
		r.setService(r, "balanced", service{"10.96.0.12", ports, []*pod{r.a, r.b}})
		balanced := grpcClient(r, "balanced", "balanced", grpcPort, "pick_first")
		defer balanced.Kill()
		for _, name := range []string{"a", "b"} {
			r.await("one connection to a cluster IP reaches", func() string { return balanced.LogTail(1) }, name)
		}
	}
}

// grpcClient starts a client that prints the name of the server that answered each call.
func grpcClient(r *run, name, host string, port int, balancer string) *process.Process {
	return r.start(r.client, name, fmt.Sprintf(grpcPeer+"call %s dns:///%s:%d %s", name, host+domain, port, balancer))
}
