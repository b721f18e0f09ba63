package machine

import "log/slog"

// BrokenMethodsOf is BrokenMethods for a server that does not run. c may be nil.
func BrokenMethodsOf(c *Config) (map[string]error, error) {
	if c == nil {
		return nil, nil
	}
	methods, err := c.methods(slog.New(slog.DiscardHandler))
	return (&Registry{methods: methods}).BrokenMethods(), err
}
