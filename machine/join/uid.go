package join

// UID identifies this enrollment. A machine that enrolls again under the same name gets another.
func (m *Machine) UID() string { return m.claims.UID }
