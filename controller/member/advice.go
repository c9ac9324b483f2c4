package member

import (
	"maps"

	"github.com/shoal-project/shoal/controller/scheduling"
)

// adviceByModel is what package scheduling has to say about each model.
type adviceByModel = map[string]scheduling.Advice

// SetAdvice implements scheduling.Region.
func (w *regionWatcher) SetAdvice(byModel adviceByModel) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !maps.Equal(w.current.advice, byModel) {
		w.current.advice = byModel
		w.notify()
	}
}
