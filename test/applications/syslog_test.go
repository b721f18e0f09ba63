package applications

import (
	"fmt"
	"time"
)

const syslogAsTCP = 601

// syslog has clients that connect, write one line and close.
func syslog(r *run) {
	r.file("rsyslog.conf", fmt.Sprintf(`module(load="imtcp")
input(type="imtcp" port="514")
input(type="imtcp" port="%d")
*.* $DIR/messages
`, syslogAsTCP))
	r.serve(r.a, "rsyslog", `rsyslogd -n -f $PWD/rsyslog.conf -i $PWD/pid -M $LD_LIBRARY_PATH/rsyslog`,
		514, syslogAsTCP)
	// send returns a function that counts the lines that have arrived.
	sent := 0
	send := func(from *pod, command string) func() string {
		sent++
		r.must(from, fmt.Sprintf(`for i in {1..50}; do line="batch %d, line $i"; %s; done`, sent, command))
		return r.output(r.a, fmt.Sprintf("grep -c 'batch %d,' messages", sent))
	}
	logger := func(host string, port int) string {
		return fmt.Sprintf(`logger --tcp --server %s --port %d "$line"`, host, port)
	}
	r.await("lines from logger to a Service", send(r.client, logger("server", 514)), "50")
	r.await("lines from logger to a pod", send(r.client, logger("a", 514)), "50")
	r.await("lines from bash", send(r.client, `echo "<14>shell: $line" >/dev/tcp/server/514`), "50")

	// The node has no proxy. How many of its lines the server's proxy loses depends on a race.
	plaintext := send(r.node, logger("a", 514))
	r.setPolicy(fmt.Sprintf(`{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
 metadata: {name: syslog, namespace: shop},
 spec: {selector: {matchLabels: {app: server}}, portLevelMtls: {"%d": {mode: DISABLE}}}}`, syslogAsTCP))
	defer r.setPolicy("")
	r.await("lines without a proxy, to a TCP port with the mode DISABLE", func() string {
		count := send(r.node, logger("a", syslogAsTCP))
		time.Sleep(time.Second) // a batch that precedes the new mode stays incomplete
		return count()
	}, "50")
	r.await("more such lines", send(r.node, logger("a", syslogAsTCP)), "50")
	r.Logf("lines without a proxy, to another port [%s]: %s of 50", plaintextLoss, plaintext())
}
