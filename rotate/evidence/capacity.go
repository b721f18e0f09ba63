package evidence

const (
	// shards is the number of parts into which entries and holders are divided. They are locked and stored by part.
	shards = 32
	// maxConsumers bounds the consumers that are tracked individually. Each takes about 1 kB.
	maxConsumers = 300_000
)
