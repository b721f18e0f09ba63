package cluster

// testEgress renews a client certificate in a Secret, for OpenSSL's server. A Sidecar closes the direct way there.
func testEgress(n *node) {
	certificate := func(name string) {
		n.sh("openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=" + name + " -addext subjectAltName=DNS:" + name +
			" -keyout /tmp/" + name + ".key -out /tmp/" + name + ".crt")
	}
	renew := func(name string) {
		certificate(name)
		n.sh(apps + "create secret generic partner --from-file ca.crt=/tmp/partner.example.crt --from-file tls.crt=/tmp/" +
			name + ".crt --from-file tls.key=/tmp/" + name + ".key --dry-run=client -o yaml | " + apps + "apply -f -")
	}
	certificate("partner.example")
	ip := n.sh("kubectl get nodes -o jsonpath={.items[0].status.addresses[0].address}")
	n.sh("setsid openssl s_server -accept " + ip + ":9444 -www -Verify 1 -cert /tmp/partner.example.crt " +
		"-key /tmp/partner.example.key >/dev/null 2>&1 &")
	renew("first.example")
	n.sh("sed s/NODE/" + ip + "/ " + appsData + "egress.yaml | " + apps + "apply --warnings-as-errors -f -")
	fetch := inPod("buyer", `timeout 60 wget -qO- --header "Host: partner.example" http://`+ip)
	n.await(fetch, "first.example")
	renew("second.example")
	n.sh(apps + "label pod buyer renewed=yes") // it makes the kubelet update the volume
	n.await(fetch, "second.example")

	direct := "timeout 60 openssl s_client -connect " + ip + ":9444 </dev/null 2>&1 || true"
	n.await(inPod("client", direct), "partner.example")
	n.await(inPod("buyer", direct), "no peer certificate available")
	n.sh(apps + "delete -f " + appsData + "egress.yaml")
}
