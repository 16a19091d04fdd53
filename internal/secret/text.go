package secret

// Text is a secret text, such as a token for another service. It cannot be wiped, as Go can copy strings.
type Text struct {
	Hidden
	m *textMaterial
}

type textMaterial struct{ s *string }

// NewText makes s a secret.
func NewText(s string) Text { return Text{m: &textMaterial{&s}} }

// Reveal returns the text.
func (t Text) Reveal() string {
	if t.m == nil {
		return ""
	}
	return *t.m.s
}

// Empty reports whether there is no text.
func (t Text) Empty() bool { return t.m == nil || *t.m.s == "" }
