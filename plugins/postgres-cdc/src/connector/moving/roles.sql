-- Lists the server's roles, and whether each is known to use this database: it is the session's user, owns something or
-- has a privilege or a parameter here, or is a member of such a role.
WITH RECURSIVE here AS (
    SELECT oid AS id, datdba FROM pg_database WHERE datname = current_database()
), users (id) AS (
    SELECT oid FROM pg_roles WHERE rolname = session_user
    UNION SELECT datdba FROM here
    UNION SELECT setrole FROM pg_db_role_setting JOIN here ON setdatabase = id
    UNION SELECT refobjid FROM pg_shdepend JOIN here ON dbid = id OR classid = 'pg_database'::regclass AND objid = id
        WHERE refclassid = 'pg_authid'::regclass
    UNION SELECT member FROM pg_auth_members JOIN users ON roleid = id
)
SELECT rolname::text, oid IN (TABLE users) FROM pg_roles
