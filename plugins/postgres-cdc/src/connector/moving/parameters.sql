-- Lists the parameters that apply to sessions in this database: the role if any, whether the parameter is set for this
-- database only, its name and its value.
SELECT rolname::text, setdatabase <> 0, split_part(setting, '=', 1), substr(setting, strpos(setting, '=') + 1)
FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) setting
WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
