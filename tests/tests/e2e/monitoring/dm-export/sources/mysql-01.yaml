enable-gtid: true
relay-dir: relay-dir
flavor: mysql
charset: ""
enable-relay: false
relay-binlog-name: ""
relay-binlog-gtid: ""
source-id: mysql-01
from:
  host: 127.0.0.1
  port: PORT_OF_mysql-01
  user: dm
  password: MKxn0Qo3m3XOyjCnhEMtsUCm83EhGQDZ/T4=
  max-allowed-packet: null
  session: {}
  security: null
purge:
  interval: 3600
  expires: 0
  remain-space: 15
checker:
  check-enable: true
  backoff-rollback: 5m0s
  backoff-max: 5m0s
server-id: 429523137
tracer: {}
