package machine

import "log/slog"

// BrokenMethodsOf reads the files of a config's enrollment methods, and returns the errors that Registry.BrokenMethods
// would. It needs no running server. c may be nil.
func BrokenMethodsOf(c *Config) (map[string]error, error) {
	if c == nil {
		return nil, nil
	}
	methods, err := c.methods(slog.New(slog.DiscardHandler))
	return (&Registry{methods: methods}).BrokenMethods(), err
}
