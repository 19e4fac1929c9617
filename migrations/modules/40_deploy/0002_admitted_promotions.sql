-- Promotions pass the live admission modules, as runs do.

-- +goose Up
CREATE TRIGGER promotions_admitted AFTER INSERT ON forge.promotions FOR EACH ROW EXECUTE FUNCTION forge.require_admission();
