// The pins of 20af8ee that conflict with a later release. Each must fail to compile.

// The leader also refuses a caller without a login, and an outdated login. No page for users shows this type.
variants!(protocol::access::Denial { Keys { 0: protocol::access::Right }, Lease { 0: protocol::access::Right,
    1: protocol::LeaseId }, Operate, Admin, Node, Forwarder, UserRemoved });
