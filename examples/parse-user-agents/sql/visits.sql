CREATE TABLE visits (agent text);

CREATE FUNCTION user_agent(agent text) RETURNS TABLE(browser text, os text) AS 'agents';
