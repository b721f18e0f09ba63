package applications

import (
	"fmt"
	"strings"

	"github.com/chancery-project/chancery/test/process"
)

// mosquitto has publishers that leave without waiting for an answer, and a will that reports a client's death.
func mosquitto(r *run) {
	r.file("mosquitto.conf", "listener 1883\nallow_anonymous true\nuser root\n")
	r.serve(r.a, "mosquitto", "mosquitto -c mosquitto.conf", 1883)
	r.must(r.client, "mosquitto_pub -h server -t shop/state -m open --retain -q 1")
	subscriber := r.start(r.b, "subscriber", "mosquitto_sub -h server -t 'shop/#' -q 1")
	defer subscriber.Kill()
	count := func(message string) func() string {
		return func() string { return fmt.Sprint(strings.Count(subscriber.Log(), message+"\n")) }
	}
	r.await("the retained message", count("open"), "1")
	r.must(r.client, "mosquitto_pub -h server -t shop/orders -m order -q 1 --repeat 100")
	r.await("acknowledged messages", count("order"), "100")
	r.must(r.client, "for i in {1..20}; do mosquitto_pub -h server -t shop/clicks -m click; done")
	r.await("unacknowledged messages", count("click"), "20")

	sensor := r.start(r.client, "sensor",
		"mosquitto_sub -h server -t shop/state --will-topic shop/will --will-payload gone")
	sensor.WaitLog(r, process.Timeout, "open")
	sensor.Kill()
	r.await("the will of a killed client", count("gone"), "1")
}
