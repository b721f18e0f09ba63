package applications

import (
	"testing"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

// programs run one after the other, in the same pods.
var programs = []struct {
	name     string
	ports    []int // those that Services list
	scenario func(*run)
}{
	{"http", []int{httpPort, httpAsTCP}, httpMessages},
	{"dual-stack", []int{7001, 7002}, dualStack},
	{"syslog", []int{514, syslogAsTCP}, syslog},
	{"nats", []int{4222, 6222}, nats},
	{"ftp", []int{21, ftpAsTCP, ftpDataAsTCP}, ftp},
	{"redis", []int{6379, 26379}, redis},
	{"redis-cluster", []int{16379}, redisCluster},
	{"redis-inline", []int{redisAsTCP}, redisInline},
	{"postgresql", []int{5432, postgresExcluded}, postgresql},
	{"rabbitmq", []int{5672, 61613}, rabbitmq},
	{"zookeeper", []int{2181, 2888, 3888, quorumExcluded, electionExcluded}, zookeeper},
	{"grpc-rollout", nil, grpcRollout},
	{"grpc-goaway", []int{grpcPort, grpcAsTCP}, grpcGoAway},
	{"memcached", []int{11211}, memcached},
	{"mosquitto", []int{1883}, mosquitto},
	{"mariadb", []int{3306}, mariadb},
	{"rsync", []int{873}, rsync},
	{"agent-down", []int{7003}, agentDown},
}

// These ports are for the remedies: Services declare the first as TCP, and all pods exclude the second from capture.
var (
	declaredPorts = []int{httpAsTCP, grpcAsTCP, ftpAsTCP, ftpDataAsTCP, redisAsTCP, syslogAsTCP}
	excludedPorts = []int{postgresExcluded, quorumExcluded, electionExcluded}
)

func TestApplications(t *testing.T) {
	if !process.Full() {
		t.Skip("takes several minutes; set CHANCERY_FULL=1")
	}
	for _, tool := range []string{
		"envoy", "applications", "mariadb", "nats-server", "postgresql", "rabbitmq", "redis", "zookeeper",
	} {
		process.Tool(t, tool)
	}
	testenv.NeedPrivileges(t)
	var ports []int
	for _, p := range programs {
		ports = append(ports, p.ports...)
	}
	control := newCluster(t, false, ports)
	mesh := newCluster(t, true, ports)
	memory := mesh.proxyMemory()

	for _, p := range programs {
		t.Run(p.name, func(t *testing.T) {
			var direct *usage
			t.Run("control", func(t *testing.T) {
				p.scenario(newRun(t, control))
				direct = control.settledUsage(t)
			})
			before := mesh.mutualTLSCalls()
			ran := false
			t.Run("proxies", func(t *testing.T) {
				ran = true
				p.scenario(newRun(t, mesh))
				mesh.expectUsage(t, direct)
			})
			if ran {
				mesh.expectIdleProxies(t)
				mesh.expectMutualTLS(t, before)
			}
		})
	}
	mesh.expectProxyMemory(t, memory)
}
