package applications

// rabbitmq speaks AMQP, and STOMP, whose first line is the word CONNECT.
func rabbitmq(r *run) {
	r.file("rabbitmq.conf", "load_definitions = $DIR/definitions.json\n")
	r.file("plugins", "[rabbitmq_stomp].")
	r.file("definitions.json", `{"vhosts": [{"name": "/"}],
"users": [{"name": "guest", "password": "guest", "tags": ""}, {"name": "shop", "password": "shop", "tags": ""}],
"permissions": [{"user": "guest", "vhost": "/", "configure": ".*", "read": ".*", "write": ".*"},
  {"user": "shop", "vhost": "/", "configure": ".*", "read": ".*", "write": ".*"}]}`)
	r.serve(r.a, "rabbitmq", `export RABBITMQ_NODENAME=rabbit@localhost RABBITMQ_CONFIG_FILE=$PWD/rabbitmq.conf \
		RABBITMQ_ENABLED_PLUGINS_FILE=$PWD/plugins RABBITMQ_MNESIA_BASE=$PWD/data RABBITMQ_LOG_BASE=$PWD \
		RABBITMQ_LOGS=- RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS='+S 1 +sbwt none +sbwtdcpu none +sbwtdio none'
		rabbitmq epmd -daemon
		rabbitmq rabbitmq-server`, 5672, 61613)

	const shop = " --url amqp://shop:shop@server "
	r.expect("a queue", r.sh(r.client, "amqp-declare-queue"+shop+"-q orders"), "orders")
	r.must(r.client, "seq 100 | amqp-publish"+shop+"--line-buffered -r orders")
	r.expect("messages over AMQP", r.sh(r.b, "amqp-consume"+shop+"-q orders -c 100 cat | diff - <(seq 100); echo same"),
		"same")
	r.expect("messages over STOMP", r.sh(r.client, "python3 $TESTDATA/stomp_client.py server"), "100")

	const asGuest = "amqp-declare-queue -q guests --url amqp://guest:guest@"
	r.expect("guest, from the pod itself", r.sh(r.a, asGuest+"127.0.0.1"), "guests")
	r.expect("guest, from another pod", r.shOr("ACCESS_REFUSED", r.client, asGuest+"server"), "ACCESS_REFUSED")
}
