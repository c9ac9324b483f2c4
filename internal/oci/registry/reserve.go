package registry

import (
	"context"
	"net/http"
	"strconv"
)

// ReservationsPath is the extension (distribution-spec, "Extensions") with which a client of the built-in registry
// announces an upload. It is below the repository, and the tag of the image follows it.
const ReservationsPath = "_shoal/reservations/"

// Reserves reports whether the registry takes the requests of Reserve and EndReservation.
func (r *Repository) Reserves() bool { return r.reserves }

// Reserve announces that an image with size new bytes will be sent for tag. The registry answers with status 507 if they
// do not fit. Otherwise it keeps the space, and deletes nothing in the repository until EndReservation. If the tag has a
// reservation already, what was sent since counts as part of size.
func (r *Repository) Reserve(ctx context.Context, tag string, size int64) error {
	err := r.sendReservation(ctx, http.MethodPut, tag+"?bytes="+strconv.FormatInt(size, 10))
	return r.explain(Error{Op: "reserve space for " + tag, Reserving: true}, err)
}

// EndReservation ends the reservation of a tag, if it has one. The registry then deletes what no tag leads to.
func (r *Repository) EndReservation(ctx context.Context, tag string) error {
	return r.Explain("end the reservation for "+tag, r.sendReservation(ctx, http.MethodDelete, tag))
}

func (r *Repository) sendReservation(ctx context.Context, method, path string) error {
	resp, err := r.Request(ctx, method, ReservationsPath+path, nil)
	if err != nil {
		return err
	}
	return resp.Body.Close()
}
