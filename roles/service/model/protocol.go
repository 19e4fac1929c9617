// This file defines the protocols that a service can use on its port.

package model

import (
	"cmp"
	"errors"
	"fmt"
)

// Protocol is the protocol between the proxy and a service. The zero value means ProtocolHTTP.
type Protocol string

// These are the values of Protocol.
const (
	ProtocolHTTP Protocol = "http" // HTTP/1.1
	ProtocolH2C  Protocol = "h2c"  // HTTP/2 without TLS, as gRPC servers use it
	ProtocolTCP  Protocol = "tcp"  // the proxy forwards the bytes without parsing them
)

// web returns the protocol and the health check of the process that receives the requests.
func (s Service) web() (Protocol, Health) {
	web := s.Processes[Web]
	return cmp.Or(web.Protocol, s.Protocol), cmp.Or(web.Health, s.Health)
}

func (s Service) checkProtocol() error {
	for _, name := range names(s.Processes) {
		if name != Web && s.Processes[name].Protocol != "" {
			return fmt.Errorf("processes.%s.protocol: only the process named web has a public port", name)
		}
	}
	switch protocol, health := s.web(); {
	case protocol == "":
	case protocol != ProtocolHTTP && protocol != ProtocolH2C && protocol != ProtocolTCP:
		return fmt.Errorf("protocol: %.40q is not http, h2c or tcp; for gRPC, write h2c", protocol)
	case !s.HasWeb():
		return errors.New("protocol: this field applies to the service's process, and the service has none; add run or image")
	case protocol == ProtocolTCP && health.HTTP != "":
		return errors.New("protocol: a tcp service is healthy when it listens on its port; remove health.http")
	case protocol == ProtocolTCP && health.ChecksFrontPage():
		return errors.New("protocol: a tcp service has no pages; remove health.front_page")
	case protocol == ProtocolTCP && len(s.Static) > 0:
		return errors.New("protocol: a tcp service cannot serve static files; remove `static`")
	}
	return nil
}

// checkProtocolFits checks the protocol against an environment's settings.
func (s Service) checkProtocolFits(settings Settings) error {
	if settings.External != nil {
		return s.checkExternalFits(settings)
	}
	if protocol, _ := s.web(); protocol == ProtocolTCP && (settings.Listen == "" || len(settings.Domains) > 0) {
		return fmt.Errorf("protocol: a tcp service is reached only by its port, so give %s a `listen` address like private:5432, and no domains", settings.Name)
	}
	return nil
}
